//! Installs the Python programs that drivers are tested against, below `target/references`.

use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::{cargo, setup};

/// The pinned packages for a mock of AWS: `moto[server]`, and only the dependencies that EC2, IAM and STS import. Its
/// other dependencies would triple the installation time.
pub(crate) const MOTO: &str = "moto[server]==5.2.7 blinker==1.9.0 boto3==1.45.8 botocore==1.45.8 certifi==2026.10.19.post1 \
    cffi==2.1.1 charset-normalizer==3.5.3 click==8.5.1 cryptography==51.0.1 flask==3.1.3 flask-cors==6.0.5 idna==3.22 \
    itsdangerous==2.2.0 jinja2==3.1.6 jmespath==1.1.0 markupsafe==3.0.4 python-dateutil==4.0.0 requests==2.34.2 \
    responses==0.26.3 pyyaml==6.0.5 s3transfer==0.19.5 six==1.17.0 typing-extensions==4.16.0 urllib3==2.8.1 \
    werkzeug==3.1.9 xmltodict==1.1.1";

/// Emulators of management controllers: sushy-tools for Redfish, and pyghmi for IPMI.
pub(crate) const CONTROLLERS: &str = "sushy-tools==2.2.0 pyghmi==1.6.20 bcrypt==5.1.0 blinker==1.9.0 \
    certifi==2026.10.19.post1 cffi==2.1.1 charset-normalizer==3.5.3 click==8.5.1 cryptography==51.0.1 flask==3.1.3 \
    idna==3.22 itsdangerous==2.2.0 jinja2==3.1.6 markupsafe==3.0.4 pbr==7.1.3 python-dateutil==4.0.0 requests==2.34.2 \
    setuptools==84.2.1 tenacity==9.2.1 urllib3==2.8.1 webob==1.8.11 werkzeug==3.1.9";

/// Installs Python packages, unless these versions are already installed.
pub(crate) fn install(name: &str, packages: &str) -> Result<()> {
    let dir = setup::references_dir().join(name);
    let mark = dir.join("packages.txt");
    if std::fs::read_to_string(&mark).is_ok_and(|installed| installed == packages) {
        return Ok(());
    }
    eprintln!("installing {name}");
    // The directory may not exist.
    let _ = std::fs::remove_dir_all(&dir);
    let mut pip = Command::new("/usr/bin/python3");
    pip.args(["-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--only-binary=:all:"]);
    pip.args(["--root-user-action=ignore", "--target"]).arg(&dir).args(packages.split_whitespace());
    cargo::run(pip.stdin(Stdio::null())).with_context(|| format!("could not install {name}"))?;
    std::fs::write(&mark, packages).with_context(|| format!("could not write {}", mark.display()))
}
