//! Parses the `[Unit]` and `[Install]` sections.

use std::time::Duration;

use unit_file::UnitName;

use super::Section;
use super::conditions::Condition;
use super::table::directives;

/// How one unit relates to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Relation {
    /// This unit also starts the other unit, and fails if the other unit fails.
    Requires,
    /// The other unit must already be active.
    Requisite,
    /// This unit also starts the other unit.
    Wants,
    /// Like `Requires`, but this unit also stops when the other unit stops on its own.
    BindsTo,
    /// This unit stops and restarts with the other unit.
    PartOf,
    /// The other unit is kept running while this unit runs.
    Upholds,
    /// The two units are never active together.
    Conflicts,
    /// This unit starts before the other unit, and stops after it.
    Before,
    /// This unit starts after the other unit, and stops before it.
    After,
    /// The other unit starts when this unit fails.
    OnFailure,
    /// The other unit starts when this unit ends successfully.
    OnSuccess,
    /// Reloading this unit also reloads the other unit.
    PropagatesReloadTo,
    /// Stopping this unit also stops the other unit.
    PropagatesStopTo,
    /// This timer, path or socket unit starts the other unit.
    Triggers,
    RequiredBy,
    RequisiteOf,
    WantedBy,
    BoundBy,
    ConsistsOf,
    UpheldBy,
    ConflictedBy,
    OnFailureOf,
    OnSuccessOf,
    ReloadPropagatedFrom,
    StopPropagatedFrom,
    TriggeredBy,
}

impl Relation {
    /// Returns the relation as seen from the other unit.
    pub(crate) const fn inverse(self) -> Self {
        match self {
            Self::Requires => Self::RequiredBy,
            Self::RequiredBy => Self::Requires,
            Self::Requisite => Self::RequisiteOf,
            Self::RequisiteOf => Self::Requisite,
            Self::Wants => Self::WantedBy,
            Self::WantedBy => Self::Wants,
            Self::BindsTo => Self::BoundBy,
            Self::BoundBy => Self::BindsTo,
            Self::PartOf => Self::ConsistsOf,
            Self::ConsistsOf => Self::PartOf,
            Self::Upholds => Self::UpheldBy,
            Self::UpheldBy => Self::Upholds,
            Self::Conflicts => Self::ConflictedBy,
            Self::ConflictedBy => Self::Conflicts,
            Self::Before => Self::After,
            Self::After => Self::Before,
            Self::OnFailure => Self::OnFailureOf,
            Self::OnFailureOf => Self::OnFailure,
            Self::OnSuccess => Self::OnSuccessOf,
            Self::OnSuccessOf => Self::OnSuccess,
            Self::PropagatesReloadTo => Self::ReloadPropagatedFrom,
            Self::ReloadPropagatedFrom => Self::PropagatesReloadTo,
            Self::PropagatesStopTo => Self::StopPropagatedFrom,
            Self::StopPropagatedFrom => Self::PropagatesStopTo,
            Self::Triggers => Self::TriggeredBy,
            Self::TriggeredBy => Self::Triggers,
        }
    }

    /// Returns the relation's name in `systemctl show`.
    pub(crate) fn name(self) -> String {
        format!("{self:?}")
    }

    pub(crate) const ALL: [Self; 26] = [
        Self::Requires,
        Self::Requisite,
        Self::Wants,
        Self::BindsTo,
        Self::PartOf,
        Self::Upholds,
        Self::RequiredBy,
        Self::RequisiteOf,
        Self::WantedBy,
        Self::BoundBy,
        Self::ConsistsOf,
        Self::UpheldBy,
        Self::Conflicts,
        Self::ConflictedBy,
        Self::Before,
        Self::After,
        Self::OnFailure,
        Self::OnFailureOf,
        Self::OnSuccess,
        Self::OnSuccessOf,
        Self::Triggers,
        Self::TriggeredBy,
        Self::PropagatesReloadTo,
        Self::ReloadPropagatedFrom,
        Self::PropagatesStopTo,
        Self::StopPropagatedFrom,
    ];
}

/// The `[Unit]` keys that declare relations, including older spellings.
const RELATIONS: [(&str, Relation); 20] = [
    ("Requires", Relation::Requires),
    ("RequiresOverridable", Relation::Requires),
    ("Requisite", Relation::Requisite),
    ("RequisiteOverridable", Relation::Requisite),
    ("Wants", Relation::Wants),
    ("BindsTo", Relation::BindsTo),
    ("BindTo", Relation::BindsTo),
    ("PartOf", Relation::PartOf),
    ("Upholds", Relation::Upholds),
    ("Conflicts", Relation::Conflicts),
    ("Before", Relation::Before),
    ("After", Relation::After),
    ("OnFailure", Relation::OnFailure),
    ("OnSuccess", Relation::OnSuccess),
    ("PropagatesReloadTo", Relation::PropagatesReloadTo),
    ("PropagateReloadTo", Relation::PropagatesReloadTo),
    ("ReloadPropagatedFrom", Relation::ReloadPropagatedFrom),
    ("PropagateReloadFrom", Relation::ReloadPropagatedFrom),
    ("PropagatesStopTo", Relation::PropagatesStopTo),
    ("StopPropagatedFrom", Relation::StopPropagatedFrom),
];

directives! {
    /// The settings of the `[Unit]` section.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct UnitConfig;
    pub(crate) fn parse(section, key);

    "Description" => pub(crate) description: String = section.text(key).unwrap_or_default();
    "Documentation" => pub(crate) documentation: Vec<String> = section.words(key);
    "Requires RequiresOverridable Requisite RequisiteOverridable Wants BindsTo BindTo PartOf Upholds \
     Conflicts Before After OnFailure OnSuccess PropagatesReloadTo PropagateReloadTo ReloadPropagatedFrom \
     PropagateReloadFrom PropagatesStopTo StopPropagatedFrom"
        => pub(crate) relations: Vec<(Relation, UnitName)> = relations(section);
    "RequiresMountsFor" => pub(crate) mounts_for: Vec<String> = section.words(key);
    "" => pub(crate) conditions: Vec<Condition> = Condition::parse_all(section);
    "DefaultDependencies" => pub(crate) default_dependencies: bool = section.flag(key, true);
    "StopWhenUnneeded" => pub(crate) stop_when_unneeded: bool = section.flag(key, false);
    "IgnoreOnIsolate" => pub(crate) ignore_on_isolate: bool = section.flag(key, false);
    "AllowIsolate" => pub(crate) allow_isolate: bool = section.flag(key, false);
    "RefuseManualStart" => pub(crate) refuse_manual_start: bool = section.flag(key, false);
    "RefuseManualStop" => pub(crate) refuse_manual_stop: bool = section.flag(key, false);
    "JobTimeoutSec" => pub(crate) job_timeout: Option<Duration> = section.limit(key, None);
    "JobRunningTimeoutSec" => pub(crate) job_running_timeout: Option<Duration> = section.limit(key, None);
    /// Whether starting the `OnFailure=` units stops all other units.
    "OnFailureJobMode OnFailureIsolate" => pub(crate) isolate_on_failure: bool =
        section.parsed("OnFailureJobMode", job_mode).unwrap_or_else(|| section.flag("OnFailureIsolate", false));
    "OnSuccessJobMode" => pub(crate) isolate_on_success: bool =
        section.parsed(key, job_mode).unwrap_or(false);
    "StartLimitIntervalSec StartLimitInterval" => pub(crate) start_limit_interval: Duration =
        start_limit_interval(section);
    "StartLimitBurst" => pub(crate) start_limit_burst: u32 =
        or_legacy(section, key, |text| text.parse().ok()).unwrap_or(5);
    "StartLimitAction" => pub(crate) start_limit_action: Action =
        or_legacy(section, key, Action::parse).unwrap_or_default();
    "FailureAction" => pub(crate) failure_action: Action =
        or_legacy(section, key, Action::parse).unwrap_or_default();
    "SuccessAction" => pub(crate) success_action: Action =
        section.parsed(key, Action::parse).unwrap_or_default();
}

/// An action on the whole machine that a unit can trigger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Action {
    #[default]
    None,
    Reboot,
    Poweroff,
    Exit,
}

impl Action {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "none" => Some(Self::None),
            "reboot" | "reboot-force" | "reboot-immediate" => Some(Self::Reboot),
            "poweroff" | "poweroff-force" | "poweroff-immediate" => Some(Self::Poweroff),
            "exit" | "exit-force" => Some(Self::Exit),
            _ => None,
        }
    }
}

/// Parses a job mode, and returns true for `isolate`, which stops other units. The other modes are not distinguished,
/// since they differ only in how they treat queued jobs.
fn job_mode(text: &str) -> Option<bool> {
    match text {
        "isolate" => Some(true),
        "fail"
        | "replace"
        | "replace-irreversibly"
        | "flush"
        | "ignore-dependencies"
        | "ignore-requirements" => Some(false),
        _ => None,
    }
}

fn relations(section: &Section<'_>) -> Vec<(Relation, UnitName)> {
    let mut found = Vec::new();
    for (key, relation) in RELATIONS {
        for word in section.names(key) {
            match word.parse::<UnitName>() {
                Ok(name) if name.is_template() => {
                    let instance = section.unit.instance().unwrap_or_default();
                    found.push((relation, name.instantiate(instance)));
                }
                Ok(name) => found.push((relation, name)),
                Err(_) => section.warn(key, &word),
            }
        }
    }
    found
}

directives! {
    /// The settings of the `[Install]` section.
    #[derive(Clone, Debug, Default)]
    pub struct InstallConfig;
    /// Reads the section.
    pub fn parse(section, key);

    "WantedBy" => pub wanted_by: Vec<String> = section.names(key);
    "RequiredBy" => pub required_by: Vec<String> = section.names(key);
    "Also" => pub also: Vec<String> = section.names(key);
    "Alias" => pub alias: Vec<String> = section.names(key);
    "DefaultInstance" => pub default_instance: Option<String> = section.text(key);
}

impl InstallConfig {
    /// Returns whether enabling the unit would do nothing.
    pub fn is_empty(&self) -> bool {
        self.wanted_by.is_empty()
            && self.required_by.is_empty()
            && self.also.is_empty()
            && self.alias.is_empty()
    }
}

/// Keys of `[Unit]` that were in `[Service]` before systemd 229, and still work there.
pub(super) const LEGACY_KEYS: &str = "StartLimitInterval StartLimitBurst StartLimitAction FailureAction";

fn legacy(section: &Section<'_>, key: &str) -> Option<String> {
    Section { name: "Service", warnings: std::cell::RefCell::default(), ..*section }.text(key)
}

fn or_legacy<T>(section: &Section<'_>, key: &str, read: fn(&str) -> Option<T>) -> Option<T> {
    section.parsed(key, read).or_else(|| read(&legacy(section, key)?))
}

fn start_limit_interval(section: &Section<'_>) -> Duration {
    let interval_key = if section.text("StartLimitInterval").is_some() {
        "StartLimitInterval"
    } else {
        "StartLimitIntervalSec"
    };
    let default_interval = Duration::from_secs(10);
    let interval = legacy(section, "StartLimitInterval")
        .and_then(|text| unit_file::parse_span(&text, Duration::from_secs(1)))
        .map_or(default_interval, |span| match span {
            unit_file::TimeSpan::Finite(span) => span,
            unit_file::TimeSpan::Infinite => Duration::MAX,
        });
    section.span(interval_key, interval)
}
