//! Reads from a UEFI program what decides whether Secure Boot starts it. Nothing is verified here.
//!
//! shim and GRUB list their components in the section `.sbat`, each with a generation that a security fix raises. The
//! firmware stores a revocation level, which is a list of minimum generations, and any system that boots there may
//! raise it. shim refuses a program with a component below that level.

/// The size of an entry in a PE file's table of sections.
const SECTION_ENTRY: usize = 40;
/// The offset of the certificate table's position and size in the optional header of a 64-bit PE file.
const CERTIFICATE_TABLE: usize = 144;

/// The description of shim or GRUB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EfiProgram {
    generations: Vec<(String, u32)>,
    /// For each signature, the name of the CA that issued the signer's certificate, in DER.
    issuers: Vec<Vec<u8>>,
}

impl EfiProgram {
    /// Reads a PE file. Returns `None` if it is malformed, or has no valid SBAT section.
    #[must_use]
    pub fn parse(file: &[u8]) -> Option<Self> {
        let header = file.get(number::<4>(file, 0x3c)?..)?.strip_prefix(b"PE\0\0")?;
        let (optional, sections) = header.get(20..)?.split_at_checked(number::<2>(header, 16)?)?;
        let mut sections = sections.as_chunks::<SECTION_ENTRY>().0.iter().take(number::<2>(header, 2)?);
        let sbat = sections.find(|section| section.starts_with(b".sbat\0"))?;
        let content = file.get(number::<4>(sbat, 20)?..)?.get(..number::<4>(sbat, 16)?)?;
        let text = std::str::from_utf8(content.split(|byte| *byte == 0).next()?).ok()?;
        let generations: Vec<_> = text.lines().map(generation).collect::<Option<_>>()?;
        let table = file.get(number::<4>(optional, CERTIFICATE_TABLE)?..)?;
        let issuers = issuers(table.get(..number::<4>(optional, CERTIFICATE_TABLE + 4)?)?)?;
        // The first line is the version of the format, and the second names the program.
        (generations.len() >= 2).then_some(Self { generations, issuers })
    }

    /// Returns the first component that is below its minimum in `level`, with its generation and that minimum.
    #[must_use]
    pub fn revoked_by<'a>(&self, level: &[(&'a str, u32)]) -> Option<(&'a str, u32, u32)> {
        level.iter().find_map(|&(component, minimum)| {
            let (_, own) = self.generations.iter().find(|(name, _)| name == component)?;
            (*own < minimum).then_some((component, *own, minimum))
        })
    }

    /// Returns `shim` or `grub` for these programs.
    pub(crate) fn name(&self) -> &str {
        &self.generations[1].0
    }

    /// Whether a revocation level could refuse this program and still accept `other`.
    pub(crate) fn is_older_than(&self, other: &Self) -> bool {
        let level: Vec<_> = other.generations.iter().map(|(name, number)| (name.as_str(), *number)).collect();
        self.revoked_by(&level).is_some()
    }

    /// Whether every CA behind `other` is behind this program too. The firmware may trust any one of them.
    pub(crate) fn has_issuers_of(&self, other: &Self) -> bool {
        other.issuers.iter().all(|issuer| self.issuers.contains(issuer))
    }
}

/// Reads a certificate table. Each of its entries has a header of 8 bytes and a PKCS #7 signature.
fn issuers(mut table: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut issuers = Vec::new();
    while !table.is_empty() {
        let length = number::<4>(table, 0)?;
        let (content_info, _) = split_der(table.get(8..length)?)?;
        let signed_data = element(element(content_info, 1)?, 0)?;
        let signer = element(elements(signed_data).last()?, 0)?;
        let issuer_and_serial_number = element(signer, 1)?;
        issuers.push(element(issuer_and_serial_number, 0)?.to_vec());
        table = table.get(length.next_multiple_of(8)..).unwrap_or_default();
    }
    Some(issuers)
}

fn element(der: &[u8], index: usize) -> Option<&[u8]> {
    elements(der).nth(index)
}

fn elements(der: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(split_der(der), |(_, rest)| split_der(rest)).map(|(content, _)| content)
}

/// Returns the content of the first DER element, and the bytes after that element.
fn split_der(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_tag, length], rest) = der.split_first_chunk()?;
    let Some(count) = length.checked_sub(0x80) else { return rest.split_at_checked((*length).into()) };
    let (digits, rest) = rest.split_at_checked(count.into())?;
    rest.split_at_checked(digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)))
}

fn generation(line: &str) -> Option<(String, u32)> {
    let mut fields = line.split(',');
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}

/// Reads a little-endian number of `N` bytes.
fn number<const N: usize>(bytes: &[u8], offset: usize) -> Option<usize> {
    let field: &[u8; N] = bytes.get(offset..)?.first_chunk()?;
    Some(field.iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{efi_program, signed};

    #[test]
    fn a_level_revokes_only_lower_generations_of_its_own_components() {
        let program = EfiProgram::parse(&efi_program("grub,9,Maker\ngrub.debian,4,Debian\n")).unwrap();
        assert_eq!(program.revoked_by(&[("shim", 20), ("grub", 9), ("grub.debian", 3)]), None);
        assert_eq!(program.revoked_by(&[("grub", 10)]), Some(("grub", 9, 10)));
        assert_eq!(program.revoked_by(&[("grub", 1), ("grub.debian", 5)]), Some(("grub.debian", 4, 5)));
    }

    #[test]
    fn each_signature_has_an_issuer() {
        let program = EfiProgram::parse(&signed(efi_program("shim,4\n"), &["CA 2011", "Other CA"])).unwrap();
        assert_eq!(program.issuers, [&b"CA 2011"[..], b"Other CA"]);
    }

    #[test]
    fn a_malformed_program_has_no_description() {
        let file = signed(efi_program("grub,9\n"), &["CA"]);
        assert!((0..file.len()).all(|length| EfiProgram::parse(&file[..length]).is_none()));
        assert_eq!(["", "grub,new\n"].map(|sbat| EfiProgram::parse(&efi_program(sbat))), [None, None]);
    }
}
