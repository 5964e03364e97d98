//! How the workstation's distribution installs Docker's client and its plugins.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Distribution {
    Debian,
    Ubuntu,
    Fedora,
    Arch,
    /// Any other distribution. This includes Debian 12 and the Red Hat family, which do not package a current Docker
    /// client and its plugins.
    Other,
}

impl Distribution {
    /// Detects the distribution from the text of `/etc/os-release`.
    pub(super) fn parse(os_release: &str) -> Self {
        let value = |key: &str| {
            let found = os_release.lines().find_map(|line| line.strip_prefix(key));
            found.unwrap_or_default().trim().trim_matches(['"', '\''])
        };
        let is_before_13 = value("VERSION_ID=").parse::<u32>().is_ok_and(|version| version < 13);
        let known = |id| match id {
            "ubuntu" => Some(Self::Ubuntu),
            "debian" if !is_before_13 => Some(Self::Debian),
            "fedora" => Some(Self::Fedora),
            "arch" => Some(Self::Arch),
            "rhel" | "amzn" | "ol" => Some(Self::Other),
            _ => None,
        };
        value("ID=").split(' ').chain(value("ID_LIKE=").split(' ')).find_map(known).unwrap_or(Self::Other)
    }

    pub(super) fn install_client(self) -> String {
        let package = match self {
            Self::Debian | Self::Fedora => "docker-cli",
            Self::Ubuntu => "docker.io",
            Self::Arch => "docker",
            Self::Other => "docker-ce-cli",
        };
        self.install(package)
    }

    /// Returns how to install the plugin `name`, which is `buildx` or `compose`.
    pub(super) fn install_plugin(self, name: &str) -> String {
        let dockers = format!("docker-{name}-plugin");
        let package = match (self, name) {
            (Self::Other, _) => return self.install(&dockers),
            // Ubuntu's `docker-compose` package is version 1.
            (Self::Ubuntu, "compose") => "docker-compose-v2".to_owned(),
            _ => format!("docker-{name}"),
        };
        format!("{}; with Docker's own packages, install `{dockers}`", self.install(&package))
    }

    fn install(self, package: &str) -> String {
        match self {
            Self::Debian | Self::Ubuntu => format!("run `sudo apt install {package}`"),
            Self::Fedora => format!("run `sudo dnf install {package}`"),
            Self::Arch => format!("run `sudo pacman -S {package}`"),
            Self::Other => format!("install the package `{package}` from Docker's repository"),
        }
    }
}

#[test]
fn each_distribution_gets_its_own_package() {
    for (os_release, advice) in [
        ("VERSION_ID=\"24.04\"\nID=ubuntu\nID_LIKE=debian", "apt install docker-compose-v2`"),
        ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"", "apt install docker-compose-v2`"),
        ("VERSION_ID=\"13\"\nID=debian", "apt install docker-compose`"),
        ("VERSION_ID=\"12\"\nID=debian", "Docker's repository"),
        ("ID=fedora", "dnf install docker-compose`"),
        ("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"", "Docker's repository"),
        ("ID=manjaro\nID_LIKE=arch", "pacman -S docker-compose`"),
        ("", "Docker's repository"),
    ] {
        assert!(Distribution::parse(os_release).install_plugin("compose").contains(advice), "{os_release}");
    }
}
