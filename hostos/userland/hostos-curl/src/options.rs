//! The command-line options, which have the same names as in curl.

use std::cell::RefCell;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{ArgAction, ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser};

use crate::cookies::Jar;
use crate::form::Field;
use crate::proxy::ProxyOptions;

/// Transfer data from or to a URL over http or https
#[derive(Debug, Parser)]
#[command(name = "curl", version, disable_version_flag = true, args_override_self = true)]
pub(crate) struct Options {
    /// URLs to transfer; the default scheme is http://
    #[arg(value_name = "URL")]
    positional: Vec<String>,
    /// URL to transfer, as an alternative to the positional argument
    #[arg(long = "url", value_name = "URL")]
    named: Vec<String>,
    /// The positional and `--url` URLs, in command-line order.
    #[arg(skip)]
    urls: Vec<String>,
    #[command(flatten)]
    pub(crate) request: RequestOptions,
    #[command(flatten)]
    pub(crate) connection: ConnectionOptions,
    #[command(flatten)]
    pub(crate) output: OutputOptions,
    /// Number of retries after a transient error
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub(crate) retry: u32,
    /// Fixed delay between retries, instead of a growing one
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) retry_delay: Option<Duration>,
    /// Stop retrying after this time
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) retry_max_time: Option<Duration>,
    /// Also retry after a refused connection
    #[arg(long)]
    pub(crate) retry_connrefused: bool,
    /// Retry after any error
    #[arg(long)]
    pub(crate) retry_all_errors: bool,
    /// Show the version
    #[arg(short = 'V', long, action = ArgAction::Version)]
    version: Option<bool>,
    /// The pieces of the request body, collected from all data options.
    #[arg(skip)]
    pub(crate) data: Vec<Data>,
    /// The fields of `-F` and `--form-string`, in their order.
    #[arg(skip)]
    pub(crate) fields: Vec<Field>,
    /// The cookie jar, which is enabled for `wget` and by `-b ''`.
    #[arg(skip)]
    pub(crate) jar: Option<RefCell<Jar>>,
    /// Whether to behave as `wget`, which escapes URLs and keeps the body when it redirects a method other than POST.
    #[arg(skip)]
    pub(crate) is_wget: bool,
}

const NOT_WITH_FORMS: [&str; 8] =
    ["data", "data_raw", "data_binary", "data_urlencode", "json", "upload_file", "head", "get"];

/// The options that define the request, such as its method and headers.
#[derive(Debug, Args)]
pub(crate) struct RequestOptions {
    /// Use this method
    #[arg(short = 'X', long = "request", value_name = "METHOD")]
    pub(crate) method: Option<String>,
    /// Request the headers only
    #[arg(short = 'I', long)]
    pub(crate) head: bool,
    /// Send the data in the URL's query string, with a GET request
    #[arg(short = 'G', long)]
    pub(crate) get: bool,
    /// Send DATA as the request body; @FILE sends a file without its line breaks
    #[arg(short = 'd', long = "data", alias = "data-ascii", value_name = "DATA", allow_hyphen_values = true)]
    data: Vec<String>,
    /// Like --data, but treat a leading @ literally
    #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
    data_raw: Vec<String>,
    /// Like --data, but @FILE sends the file unchanged
    #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
    data_binary: Vec<String>,
    /// Send URL-encoded data: CONTENT, =CONTENT, NAME=CONTENT, @FILE, NAME@FILE
    #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
    data_urlencode: Vec<String>,
    /// Send DATA as JSON, and request a JSON response
    #[arg(long, value_name = "DATA", allow_hyphen_values = true)]
    json: Vec<String>,
    /// Send a multipart form field: NAME=TEXT, NAME=@FILE or NAME=<FILE.
    /// Append ;type= or ;filename= to set the field's content type or file name
    #[arg(short = 'F', long, value_name = "NAME=CONTENT", value_parser = Field::parse, conflicts_with_all = NOT_WITH_FORMS)]
    form: Vec<Field>,
    /// Like --form, but take the value literally
    #[arg(long, value_name = "NAME=TEXT", value_parser = Field::literal, conflicts_with_all = NOT_WITH_FORMS)]
    form_string: Vec<Field>,
    /// Upload a file with PUT (one file per URL); - is standard input
    #[arg(short = 'T', long, value_name = "FILE")]
    pub(crate) upload_file: Vec<PathBuf>,
    /// Send this header; `Name:` without a value removes the header
    #[arg(short = 'H', long = "header", value_name = "LINE")]
    pub(crate) headers: Vec<String>,
    /// User-Agent header to send
    #[arg(short = 'A', long, value_name = "NAME")]
    pub(crate) user_agent: Option<String>,
    /// Referer header to send; append ;auto to update it on redirects
    #[arg(short = 'e', long, value_name = "URL")]
    pub(crate) referer: Option<String>,
    /// Cookies to send; use '' to send back the cookies that servers set
    #[arg(short = 'b', long, value_name = "NAME=VALUE", value_parser = cookies)]
    pub(crate) cookie: Vec<String>,
    /// User and password for basic authentication
    #[arg(short = 'u', long, value_name = "USER:PASSWORD")]
    pub(crate) user: Option<String>,
    /// OAuth 2 bearer token
    #[arg(long, value_name = "TOKEN")]
    pub(crate) oauth2_bearer: Option<String>,
    /// Request only these bytes, such as 0-499
    #[arg(short = 'r', long, allow_hyphen_values = true)]
    pub(crate) range: Option<String>,
    /// Download only if the remote file is newer than this file or HTTP date
    #[arg(short = 'z', long, value_name = "FILE|DATE", value_parser = time_condition, allow_hyphen_values = true)]
    pub(crate) time_cond: Option<TimeCondition>,
    /// Treat brackets and braces in URLs literally
    #[arg(short = 'g', long)]
    globoff: bool,
    /// Follow redirects
    #[arg(short = 'L', long)]
    pub(crate) location: bool,
    /// Maximum number of redirects
    #[arg(long, value_name = "NUMBER", default_value_t = 50, allow_negative_numbers = true)]
    pub(crate) max_redirs: i32,
    /// Allow only these protocols, such as =https or -all,+https
    #[arg(long, value_name = "PROTOCOLS", allow_hyphen_values = true)]
    pub(crate) proto: Option<String>,
    /// Allow only these protocols in redirects
    #[arg(long, value_name = "PROTOCOLS", allow_hyphen_values = true)]
    pub(crate) proto_redir: Option<String>,
    /// Ignored: a compressed response is never requested
    #[arg(long, hide = true)]
    compressed: bool,
    #[arg(long = "http1.1", hide = true)]
    http11: bool,
}

/// The options for connecting to the server and verifying its certificate.
#[derive(Debug, Args)]
pub(crate) struct ConnectionOptions {
    /// Time limit for connecting
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) connect_timeout: Option<Duration>,
    /// Time limit for the transfer
    #[arg(short = 'm', long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) max_time: Option<Duration>,
    /// Abort if the speed stays below --speed-limit for this long
    #[arg(short = 'y', long = "speed-time", value_name = "SECONDS", value_parser = seconds)]
    pub(crate) read_timeout: Option<Duration>,
    /// Minimum speed in bytes per second
    #[arg(short = 'Y', long, value_name = "BYTES")]
    pub(crate) speed_limit: Option<u32>,
    #[command(flatten)]
    pub(crate) proxy: ProxyOptions,
    /// Connect to this unix socket instead of the URL's host
    #[arg(long, value_name = "PATH")]
    pub(crate) unix_socket: Option<PathBuf>,
    /// Resolve HOST:PORT to ADDRESS
    #[arg(long, value_name = "HOST:PORT:ADDRESS")]
    pub(crate) resolve: Vec<String>,
    /// Use IPv4 only
    #[arg(short = '4', long, overrides_with = "ipv6")]
    pub(crate) ipv4: bool,
    /// Use IPv6 only
    #[arg(short = '6', long)]
    pub(crate) ipv6: bool,
    /// Accept any server certificate
    #[arg(short = 'k', long)]
    pub(crate) insecure: bool,
    /// Trust only the CAs in this file
    #[arg(long, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,
    /// Client certificate; the file may also hold its key
    #[arg(short = 'E', long, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Use TLS 1.2 or newer (the default)
    #[arg(long = "tlsv1.2", short_alias = '1', aliases = ["tlsv1", "tlsv1.0", "tlsv1.1"])]
    tls12: bool,
    /// TLS 1.3 only
    #[arg(long = "tlsv1.3")]
    pub(crate) tls13: bool,
}

/// The options that choose what is printed or saved, and where.
#[derive(Debug, Args)]
pub(crate) struct OutputOptions {
    /// Write to this file, one for each URL; - is the standard output
    #[arg(short = 'o', long = "output", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Write to a file named after the last part of the URL (give once per URL)
    #[arg(short = 'O', long, num_args = 0, default_missing_value = "true")]
    remote_name: Vec<bool>,
    /// The output files in command-line order: a path for each `-o`, and `None` for each `-O`.
    #[arg(skip)]
    pub(crate) targets: Vec<Option<PathBuf>>,
    /// Use -O for all URLs without -o
    #[arg(long)]
    pub(crate) remote_name_all: bool,
    /// Set the output file's modification time to that of the remote file
    #[arg(short = 'R', long)]
    pub(crate) remote_time: bool,
    /// Remove the file of a transfer that fails
    #[arg(long, conflicts_with = "continue_at")]
    pub(crate) remove_on_error: bool,
    /// Write files into this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) output_dir: Option<PathBuf>,
    /// Resume at this offset; - means the end of the file
    #[arg(short = 'C', long, value_name = "OFFSET", value_parser = resume, conflicts_with_all = ["range", "upload_file"])]
    pub(crate) continue_at: Option<Resume>,
    /// Make missing directories
    #[arg(long)]
    pub(crate) create_dirs: bool,
    /// Print no messages
    #[arg(short = 's', long)]
    pub(crate) silent: bool,
    /// Print errors even with --silent
    #[arg(short = 'S', long)]
    pub(crate) show_error: bool,
    /// Fail if the HTTP status is 400 or higher
    #[arg(short = 'f', long)]
    pub(crate) fail: bool,
    /// Like --fail, but write the body
    #[arg(long)]
    pub(crate) fail_with_body: bool,
    /// Write the headers before the body
    #[arg(short = 'i', long)]
    pub(crate) include: bool,
    /// Write the headers to this file
    #[arg(short = 'D', long, value_name = "FILE")]
    pub(crate) dump_header: Option<PathBuf>,
    /// Show what is sent and received
    #[arg(short = 'v', long)]
    pub(crate) verbose: bool,
    /// Whether to print the response headers, for `wget -S`.
    #[arg(skip)]
    pub(crate) shows_response: bool,
    /// Print FORMAT after the transfer, expanding %{VARIABLES}
    #[arg(short = 'w', long, value_name = "FORMAT", allow_hyphen_values = true)]
    pub(crate) write_out: Option<String>,
    #[arg(short = 'N', long, hide = true)]
    no_buffer: bool,
    #[arg(short = '#', long, hide = true)]
    progress_bar: bool,
    #[arg(long, hide = true)]
    no_progress_meter: bool,
    #[arg(short = 'q', long, hide = true)]
    pub(crate) disable: bool,
}

/// The position from which a download resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resume {
    At(u64),
    AtEnd,
    /// Resumes at the end of the file, but starts over if the server sends the whole file, as `wget -c` does.
    AtEndIfPossible,
}

fn resume(text: &str) -> Result<Resume, std::num::ParseIntError> {
    if text == "-" { Ok(Resume::AtEnd) } else { text.parse().map(Resume::At) }
}

/// The value of `-z`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeCondition {
    NewerThan(SystemTime),
    /// The file named by `-z` does not exist, for example because it has not been downloaded yet.
    MissingFile,
}

fn time_condition(text: &str) -> Result<TimeCondition, &'static str> {
    if text.starts_with(['-', '=']) {
        return Err("only the condition \"newer than\" is supported");
    }
    let text = text.strip_prefix('+').unwrap_or(text);
    let of_file = || std::fs::metadata(text).ok()?.modified().ok();
    let is_number = text.parse::<u32>().is_ok();
    let is_like_date = is_number || (text.contains(' ') && !text.contains(['/', '.']));
    match httpdate::parse_http_date(text).ok().or_else(of_file) {
        Some(time) => Ok(TimeCondition::NewerThan(time.clamp(UNIX_EPOCH, UNIX_EPOCH + LAST_HTTP_DATE))),
        None if is_like_date => Err("write a date as in \"Wed, 01 Jan 2020 00:00:00 GMT\""),
        None => Ok(TimeCondition::MissingFile),
    }
}

/// The end of the year 9999.
const LAST_HTTP_DATE: Duration = Duration::from_secs(253_402_300_799);

fn cookies(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('=') {
        Ok(text.to_owned())
    } else {
        Err("cookie files are not supported; write NAME=VALUE")
    }
}

/// One piece of the request body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Data {
    pub(crate) kind: DataKind,
    pub(crate) text: String,
}

/// How the argument of a data option is interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataKind {
    Ascii,
    Raw,
    Binary,
    Escaped,
    Json,
}

impl Options {
    pub(crate) fn parse(args: Vec<OsString>) -> Result<Self, clap::Error> {
        let matches = Self::command().try_get_matches_from(args)?;
        let mut options = Self::from_arg_matches(&matches)?;
        options.data = data(&matches);
        options.jar = options.request.cookie.iter().any(String::is_empty).then(RefCell::default);
        options.request.cookie.retain(|cookie| !cookie.is_empty());
        let connection = &mut options.connection;
        let usual = connection.speed_limit.filter(|limit| *limit > 0).map(|_| Duration::from_secs(30));
        connection.read_timeout = connection.read_timeout.or(usual).filter(|limit| !limit.is_zero());
        let fields = options.request.form.iter().chain(&options.request.form_string);
        options.fields = in_order(&matches, ["form", "form_string"], fields.cloned());
        let urls = options.named.iter().chain(&options.positional);
        options.urls = in_order(&matches, ["named", "positional"], urls.cloned());
        let files = options.output.files.iter().cloned().map(Some);
        let targets = files.chain(options.output.remote_name.iter().map(|_| None));
        options.output.targets = in_order(&matches, ["files", "remote_name"], targets);
        if options.urls().next().is_none() {
            let message = "no URL specified\ncurl: try 'curl --help' for more information";
            return Err(clap::Error::raw(clap::error::ErrorKind::MissingRequiredArgument, message));
        }
        if !options.request.globoff && options.urls().any(has_glob) {
            let message =
                "lists and ranges in a URL are not supported; name each URL, or add -g to send it as it is\n";
            return Err(clap::Error::raw(clap::error::ErrorKind::InvalidValue, message));
        }
        Ok(options)
    }

    pub(crate) fn urls(&self) -> impl Iterator<Item = &str> {
        self.urls.iter().map(String::as_str)
    }

    pub(crate) fn shows_errors(&self) -> bool {
        !self.output.silent || self.output.show_error
    }
}

/// Sorts the values of the two options `ids` into command-line order. `values` must yield all values of the first
/// option, then all values of the second.
fn in_order<T>(matches: &ArgMatches, ids: [&str; 2], values: impl Iterator<Item = T>) -> Vec<T> {
    let indices = ids.into_iter().flat_map(|id| matches.indices_of(id).into_iter().flatten());
    let mut values: Vec<_> = indices.zip(values).collect();
    values.sort_by_key(|(index, _)| *index);
    values.into_iter().map(|(_, value)| value).collect()
}

/// Collects the values of all data options in command-line order.
fn data(matches: &ArgMatches) -> Vec<Data> {
    let kinds = [
        ("data", DataKind::Ascii),
        ("data_raw", DataKind::Raw),
        ("data_binary", DataKind::Binary),
        ("data_urlencode", DataKind::Escaped),
        ("json", DataKind::Json),
    ];
    let mut found = Vec::new();
    for (id, kind) in kinds {
        let (Some(indices), Some(texts)) = (matches.indices_of(id), matches.get_many::<String>(id)) else {
            continue;
        };
        found.extend(indices.zip(texts).map(|(index, text)| (index, Data { kind, text: text.clone() })));
    }
    found.sort_by_key(|(index, _)| *index);
    found.into_iter().map(|(_, data)| data).collect()
}

/// Returns whether the protocol list of `--proto` allows a scheme. In the list, `+NAME` adds a protocol, `-NAME`
/// removes a protocol, and `=NAME` allows only the named protocol.
pub(crate) fn allows(protocols: Option<&str>, scheme: &str) -> bool {
    protocols.unwrap_or_default().split(',').fold(true, |is_allowed, item| {
        let name = item.trim_start_matches(['+', '-', '=']);
        let is_named = name.eq_ignore_ascii_case(scheme) || name.eq_ignore_ascii_case("all");
        match item.chars().next() {
            Some('=') => is_named,
            Some('-') => is_allowed && !is_named,
            _ => is_allowed || is_named,
        }
    })
}

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse::<f64>().ok().filter(|seconds| *seconds >= 0.0);
    seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or_else(|| "expected a proper numerical parameter".to_owned())
}

/// Returns whether a URL is a glob that expands to several URLs, as with `{a,b}` or `[1-9]`. JSON and IPv6 addresses do
/// not count.
fn has_glob(url: &str) -> bool {
    [('{', ',', '}'), ('[', '-', ']')].into_iter().any(|(open, separator, close)| {
        let mut groups = url.split(open).skip(1).filter_map(|rest| rest.split_once(close));
        groups.any(|(inside, _)| inside.contains(separator) && !inside.contains(['"', '%']))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_stands_for_several_is_refused() {
        for url in ["http://a/f{a,b}", "http://a/[1-9:2]"] {
            assert!(Options::parse(vec!["curl".into(), url.into()]).is_err(), "{url}");
            parse(&format!("curl -g {url}"));
        }
        parse(r#"curl http://[::1]/?filters={"name":["a-b","c"]}"#);
    }

    fn parse(line: &str) -> Options {
        Options::parse(line.split(' ').map(OsString::from).collect()).expect("a good command line")
    }

    #[test]
    fn short_flags_stick_together_as_hands_know_them() {
        let options = parse("curl -fsSLo out -XPUT -m5 http://a");
        assert!(options.output.fail && options.output.silent && options.request.location);
        assert_eq!(options.output.files, [PathBuf::from("out")]);
        assert_eq!(options.request.method.as_deref(), Some("PUT"));
        assert_eq!(options.connection.max_time, Some(Duration::from_secs(5)));
    }

    #[test]
    fn data_keeps_the_order_of_the_command_line() {
        let options = parse("curl --data-raw @a -d b=1 --data-binary @c -d d http://a");
        let texts: Vec<_> = options.data.iter().map(|data| data.text.as_str()).collect();
        assert_eq!(texts, ["@a", "b=1", "@c", "d"]);
        assert_eq!(options.data[0].kind, DataKind::Raw);
    }

    #[test]
    fn a_flag_may_be_given_twice() {
        assert!(parse("curl -s -s -k -k http://a").connection.insecure);
        assert_eq!(parse("curl -m 1 -m 2 http://a").connection.max_time, Some(Duration::from_secs(2)));
    }
}
