//! Checks a password against /etc/shadow.

use sha_crypt::{PasswordVerifier, ShaCrypt};
use yescrypt::Yescrypt;

/// Returns whether `password` is the user's password. A hash that is empty, locked or of an unsupported scheme never
/// matches.
pub(crate) fn opens(shadow: &str, user: &str, password: &[u8]) -> bool {
    hashes(shadow).find(|(name, _)| *name == user).is_some_and(|(_, hash)| matches(hash, password))
}

/// Whether any account has a password.
pub(crate) fn exists(shadow: &str) -> bool {
    hashes(shadow).any(|(_, hash)| hash.starts_with('$'))
}

fn hashes(shadow: &str) -> impl Iterator<Item = (&str, &str)> {
    shadow.lines().filter_map(|line| {
        let mut fields = line.split(':');
        fields.next().zip(fields.next())
    })
}

fn matches(hash: &str, password: &[u8]) -> bool {
    match hash.strip_prefix('$').and_then(|rest| rest.split('$').next()) {
        Some("y") => PasswordVerifier::<str>::verify_password(&Yescrypt::default(), password, hash).is_ok(),
        Some("5" | "6") => {
            PasswordVerifier::<str>::verify_password(&ShaCrypt::default(), password, hash).is_ok()
        }
        Some("2a" | "2b" | "2y") => bcrypt::verify(password, hash).unwrap_or(false),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &[u8] = b"correct horse";

    /// Hashes created by mkpasswd, except for the last, which is from `openssl passwd -5`.
    const HASHES: [&str; 7] = [
        "$y$j9T$YwGU8fqHEl0nH94XV8Afo0$CDrOl5XcD6kASJ3y2ExzUBkI8WadKWsAzz.xXJsO.p4",
        "$6$xPp1ceV6xqytCugo$aoJDDgWmicrWzf6tvtgEx2wrUaYW8xxvwO6ym9HIuUAI7XH5xLffI.fMFG6/ZgaS7LkTQ.5vU8et9MjKrVZ/E.",
        "$6$rounds=4096$gsOMTC9kj9i.gxVD$PGDxtXEc1ACde1M8qkWdHEW.pCYPGt3eEpW0d2ckoNQcfWPti9s9zTgzMkOn/Tl7prgOebn84dD7S7RNU4lrI.",
        "$5$AhcpNK6mH7W5ufx5$1dOTyjscMGw8We9iFpHwavkkykFslHHRtIJP3iT2Zi0",
        "$2b$05$yhZ.mQMay2pEV70ZLccmo.e.Y8ynYC9s1e/shdrjUnldpUaaJ4I2e",
        "$2a$05$/nSBf26eoU/37QEpATWYquBeKT.jSfvArS6otIweXnKqaXs5/IQDW",
        "$5$mn5HGON00qhv9IxH$92t8WZo4tI.XV.6ic7cK9tn3UovQFvCfTtQwR8TKAXA",
    ];

    #[test]
    fn each_scheme_takes_its_password_and_no_other() {
        for hash in HASHES {
            let shadow = format!("root:*:19000::::::\ncore:{hash}:19000::::::\n");
            assert!(exists(&shadow) && opens(&shadow, "core", PASSWORD), "{hash}");
            assert!(!opens(&shadow, "core", b"correct hors"), "{hash}");
            assert!(!opens(&shadow, "root", PASSWORD) && !opens(&shadow, "cor", PASSWORD));
        }
    }

    #[test]
    fn nothing_opens_an_account_without_a_usable_hash() {
        let locked = format!("!{}", HASHES[1]);
        let md5 = "$1$.RIn1d9t$DYaVEH0DOsIF3sq1HMsoC/";
        for hash in
            ["", "*", "!", "x", &locked, md5, "$6$", "$6$salt$", "$y$j9T$YwGU8fqHEl0nH94XV8Afo0$", "$2b$"]
        {
            for password in [PASSWORD, b"".as_slice(), hash.as_bytes()] {
                assert!(!opens(&format!("core:{hash}:::::::\n"), "core", password), "{hash}");
            }
        }
        assert!(!exists(&format!("a::\nb:*:\nc:{locked}:\n")));
    }
}
