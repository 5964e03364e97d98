//! Implements `wget` for single files. This module provides wget's options, file names, retries and exit codes, and
//! uses this crate's curl code for the transfer.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;

use crate::error::{CurlError, TransferError};
use crate::options::{Options, Resume, seconds};
use crate::transfer;
use crate::write_out::Stats;

const PROXY_VARIABLES: [&str; 3] = ["http_proxy", "https_proxy", "no_proxy"];

/// Download files over http or https
#[derive(Debug, Parser)]
#[command(name = "wget", version, args_override_self = true)]
pub(crate) struct Wget {
    /// Write to this file; - is the standard output
    #[arg(short = 'O', long, value_name = "FILE")]
    output_document: Option<PathBuf>,
    /// Write files into this directory
    #[arg(short = 'P', long, value_name = "DIRECTORY")]
    directory_prefix: Option<PathBuf>,
    /// Keep a file that exists, and skip its download (-nc)
    #[arg(long)]
    no_clobber: bool,
    /// Replace a file that exists, by downloading all of it again
    #[arg(short = 'N', long = "timestamping")]
    replace: bool,
    /// Resume a partial download
    #[arg(short = 'c', long = "continue")]
    resume: bool,
    /// Only check that the URL exists
    #[arg(long)]
    spider: bool,
    /// Print nothing, not even errors
    #[arg(short, long)]
    quiet: bool,
    /// Print one line for each file, which is the default (-nv)
    #[arg(long, short_alias = 'v', aliases = ["verbose", "show-progress"])]
    no_verbose: bool,
    /// Ignored: there is no progress meter
    #[arg(long, value_name = "STYLE")]
    progress: Option<String>,
    /// Print the headers of the response
    #[arg(short = 'S', long)]
    server_response: bool,
    /// Number of attempts; 0 is unlimited
    #[arg(short, long, value_name = "NUMBER", default_value_t = 20)]
    tries: u32,
    /// Maximum delay between attempts
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    waitretry: Duration,
    /// Try again after a refused connection too
    #[arg(long)]
    retry_connrefused: bool,
    /// Set the connect and read timeouts
    #[arg(short = 'T', long, value_name = "SECONDS", value_parser = seconds, default_value = "900")]
    timeout: Duration,
    /// Time limit for connecting
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    connect_timeout: Option<Duration>,
    /// Abort if the server sends no data for this long
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    read_timeout: Option<Duration>,
    /// Maximum number of redirects
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    max_redirect: u16,
    /// Send this header
    #[arg(long, value_name = "LINE")]
    header: Vec<String>,
    /// User-Agent header to send
    #[arg(short = 'U', long, value_name = "NAME", default_value = "Wget (rmachine)")]
    user_agent: String,
    /// Use this method
    #[arg(long)]
    method: Option<String>,
    /// Send DATA as a form in the request body
    #[arg(long, value_name = "DATA", visible_alias = "body-data", allow_hyphen_values = true)]
    post_data: Option<String>,
    /// Send the content of this file
    #[arg(long, value_name = "FILE", visible_alias = "body-file", conflicts_with = "post_data")]
    post_file: Option<String>,
    /// User for basic authentication
    #[arg(long, visible_alias = "http-user")]
    user: Option<String>,
    /// The user's password
    #[arg(long, visible_alias = "http-password", requires = "user")]
    password: Option<String>,
    /// Accept any certificate
    #[arg(long)]
    no_check_certificate: bool,
    /// Trust only the CAs in this file
    #[arg(long, value_name = "FILE")]
    ca_certificate: Option<String>,
    /// Present this certificate
    #[arg(long, value_name = "FILE")]
    certificate: Option<String>,
    /// The certificate's key
    #[arg(long, value_name = "FILE")]
    private_key: Option<String>,
    /// Refuse http, also in a redirect
    #[arg(long)]
    https_only: bool,
    /// Minimum TLS version
    #[arg(long, value_name = "VERSION", value_parser = ["auto", "PFS", "TLSv1_2", "TLSv1_3"])]
    secure_protocol: Option<String>,
    /// Use IPv4 only
    #[arg(short = '4', long)]
    inet4_only: bool,
    /// Use IPv6 only
    #[arg(short = '6', long)]
    inet6_only: bool,
    /// Ignore http_proxy and https_proxy
    #[arg(long)]
    no_proxy: bool,
    /// Set http_proxy, https_proxy, no_proxy or use_proxy
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = setting)]
    execute: Vec<(String, String)>,
    /// User for proxy authentication
    #[arg(long, value_name = "USER")]
    proxy_user: Option<String>,
    /// Password for proxy authentication
    #[arg(long, value_name = "PASSWORD", requires = "proxy_user")]
    proxy_password: Option<String>,
    /// Send credentials without waiting for a challenge (always on)
    #[arg(long)]
    auth_no_challenge: bool,
    /// Do not return the cookies that servers set
    #[arg(long)]
    no_cookies: bool,
    /// Do not warn that configuration files are not read
    #[arg(long)]
    no_config: bool,
    /// URLs to download; the default scheme is http://
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
}

impl Wget {
    pub(crate) fn read(args: Vec<OsString>) -> Result<Self, clap::Error> {
        let spelled_out = |word: OsString| match word.to_str() {
            Some("-nc") => "--no-clobber".into(),
            Some("-nv") => "--no-verbose".into(),
            _ => word,
        };
        let call = Self::try_parse_from(args.into_iter().map(spelled_out))?;
        if call.urls.len() > 1 && call.output_document.as_ref().is_some_and(|it| !is_stream(it)) {
            let message = "-O FILE takes one URL; use -O - and redirect the output\n";
            return Err(clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, message));
        }
        Ok(call)
    }

    /// Downloads all URLs. If several fail, returns the lowest of their exit codes.
    pub(crate) async fn all(&self) -> u8 {
        if !self.no_config {
            crate::rc_files::warn_for_wget();
        }
        let mut codes = Vec::new();
        for url in &self.urls {
            if let Err(error) = self.one(url).await {
                self.report(&format!("wget: {url}: {error}"));
                codes.push(exit_code(&error));
            }
        }
        codes.into_iter().min().unwrap_or(0)
    }

    async fn one(&self, url: &str) -> Result<(), TransferError> {
        let target = if self.spider { "/dev/null".into() } else { self.target(url)? };
        if self.no_clobber && target.is_file() {
            self.report(&format!("File '{}' already there; not retrieving.", target.display()));
            return Ok(());
        }
        let options = self.options(url, &target);
        let mut tries = 0;
        loop {
            tries += 1;
            let mut stats = Stats::new(url);
            let Err(error) = transfer::one(&options, 0, url, &mut stats).await else {
                let done = if self.spider { "exists".into() } else { format!("-> \"{}\"", target.display()) };
                self.report(&format!("URL:{} [{}] {done}", stats.url, stats.received));
                return Ok(());
            };
            // What has gone into a pipe cannot be taken back.
            if tries == self.tries || !self.is_transient(&error) || stats.received > 0 && is_stream(&target) {
                return Err(error);
            }
            self.report(&format!("wget: {url}: {error}; retrying"));
            tokio::time::sleep(Duration::from_secs(tries.into()).min(self.waitretry)).await;
        }
    }

    /// Returns the output path. Without `-O`, this is the URL's last segment, numbered if that name is taken.
    fn target(&self, url: &str) -> Result<PathBuf, CurlError> {
        if let Some(file) = &self.output_document {
            return Ok(file.clone());
        }
        let url = transfer::parse(url)?;
        let name = url.path().rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("index.html");
        let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned()
            + &url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let name = name.replace('/', "%2F").replace(char::is_control, "_");
        let directory = self.directory_prefix.clone().unwrap_or_default();
        let mut path = directory.join(&name);
        let mut copies = 0;
        let is_reused = self.replace || self.resume || self.no_clobber;
        while path.exists() && !is_reused {
            copies += 1;
            path = directory.join(format!("{name}.{copies}"));
        }
        Ok(path)
    }

    /// Translates the wget options to curl options.
    fn options(&self, url: &str, target: &Path) -> Options {
        let values = [
            ("user-agent", Some(self.user_agent.clone())),
            ("max-redirs", Some(self.max_redirect.to_string())),
            ("request", self.method.clone()),
            ("data-raw", self.post_data.clone()),
            ("data-binary", self.post_file.as_ref().map(|file| format!("@{file}"))),
            (
                "user",
                self.user.as_ref().map(|user| format!("{user}:{}", self.password.as_deref().unwrap_or(""))),
            ),
            ("proto", self.https_only.then(|| "=https".to_owned())),
            ("url", Some(url.to_owned())),
        ];
        let values = values.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
        let words = ["curl", "-fgL"].map(String::from).into_iter().chain(values).map(OsString::from);
        let mut options = Options::parse(words.collect()).expect("these options take any text");
        options.is_wget = true;
        options.jar = (!self.no_cookies).then(Default::default);
        options.request.head = self.spider;
        // Unlike in curl, the last header of a name wins.
        let name = |line: &str| line.split(':').next().map(str::to_ascii_lowercase);
        for line in &self.header {
            options.request.headers.retain(|earlier| name(earlier) != name(line));
            options.request.headers.push(line.clone());
        }
        options.output.targets = vec![Some(target.to_owned())];
        options.output.create_dirs = self.output_document.is_none();
        options.output.shows_response = self.server_response;
        options.output.continue_at = (self.resume && !self.replace).then_some(Resume::AtEndIfPossible);
        let connection = &mut options.connection;
        connection.proxy.variables = Some(self.proxy_variables());
        let password = self.proxy_password.as_deref().unwrap_or_default();
        connection.proxy.proxy_user = self.proxy_user.as_ref().map(|user| format!("{user}:{password}"));
        connection.connect_timeout = self.connect_timeout.or(Some(self.timeout));
        connection.read_timeout = self.read_timeout.or(Some(self.timeout)).filter(|limit| !limit.is_zero());
        connection.ipv4 = self.inet4_only;
        connection.ipv6 = self.inet6_only;
        connection.insecure = self.no_check_certificate;
        connection.tls13 = self.secure_protocol.as_deref() == Some("TLSv1_3");
        [connection.cacert, connection.cert, connection.key] =
            [&self.ca_certificate, &self.certificate, &self.private_key]
                .map(|it| it.as_ref().map(PathBuf::from));
        options
    }

    fn proxy_variables(&self) -> Vec<(String, String)> {
        let switch = self.execute.iter().rfind(|(name, _)| name == "use_proxy");
        if self.no_proxy || switch.is_some_and(|(_, value)| ["off", "no", "0"].contains(&value.as_str())) {
            return Vec::new();
        }
        let inherited =
            PROXY_VARIABLES.into_iter().filter_map(|name| Some((name.into(), std::env::var(name).ok()?)));
        inherited.chain(self.execute.clone()).collect()
    }

    fn is_transient(&self, error: &TransferError) -> bool {
        let TransferError::Curl(error) = error else { return false };
        match error {
            CurlError::Connect { source, .. } => {
                self.retry_connrefused && source.kind() == ErrorKind::ConnectionRefused
            }
            CurlError::Timeout(_) | CurlError::Partial(_) | CurlError::Empty | CurlError::Receive(_) => true,
            _ => false,
        }
    }

    fn report(&self, line: &str) {
        if !self.quiet {
            eprintln!("{line}");
        }
    }
}

fn is_stream(target: &Path) -> bool {
    target == Path::new("-")
        || target.metadata().is_ok_and(|it| !it.is_file())
        || target == Path::new("/dev/stdout")
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let pair =
        text.split_once('=').map(|(name, value)| (name.trim().replace('-', "_"), value.trim().to_owned()));
    let known = pair.filter(|(name, _)| name == "use_proxy" || PROXY_VARIABLES.contains(&name.as_str()));
    known.ok_or("only http_proxy, https_proxy, no_proxy and use_proxy can be set")
}

fn exit_code(error: &TransferError) -> u8 {
    let TransferError::Curl(error) = error else { return 4 };
    match error {
        CurlError::Protocol(_) | CurlError::Url => 1,
        CurlError::Write(_) | CurlError::Read { .. } => 3,
        CurlError::Untrusted(_) | CurlError::Authorities(_) | CurlError::ClientCertificate { .. } => 5,
        CurlError::Status(401) => 6,
        CurlError::Status(_) | CurlError::Redirects(_) => 8,
        _ => 4,
    }
}
