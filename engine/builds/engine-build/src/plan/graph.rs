//! Builds the dependency graph of stages by resolving names and finding the stages that the target needs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use engine_image::{ImageConfig, Platform, Reference};

use super::op::{Copy, CopySource, Op, Selection};
use super::stage::{State, set_variable};
use super::{
    ContextKind, ImageName, Plan, PlanError, Root, Settings, StagePlan, Step, Unplanned, normalized,
};
use crate::dockerfile::Command;
use crate::dockerfile::document::{Document, Stage, Statement};
use crate::dockerfile::expand::Expander;

const EPOCH: &str = "SOURCE_DATE_EPOCH";
const MAX_STAGES: usize = 1000;

/// Plans the target of a Dockerfile.
pub(crate) fn plan(document: &Document, settings: &Settings<'_>) -> Result<Plan, Unplanned> {
    let mut planner = Planner {
        document,
        settings,
        globals: Vec::new(),
        stages: Vec::new(),
        states: Vec::new(),
        planned: BTreeMap::new(),
        missing: BTreeMap::new(),
    };
    let done = planner.plan_target();
    // Report missing images before errors, because an error may be caused by a variable that a missing image would
    // define.
    if !planner.missing.is_empty() {
        return Err(Unplanned::NeedsImages(planner.missing));
    }
    let given = settings.options.build_args.get(EPOCH).and_then(Option::as_deref);
    let globals = Expander { escape: document.escape, environment: &planner.globals };
    let epoch = given.or(globals.value(EPOCH)).filter(|text| !text.is_empty()).map(nanoseconds).transpose();
    done.and(epoch).map(|epoch| Plan { stages: planner.stages, epoch }).map_err(Unplanned::Invalid)
}

fn nanoseconds(epoch: &str) -> Result<u64, PlanError> {
    let nanos = epoch.parse::<u64>().ok().and_then(|seconds| seconds.checked_mul(1_000_000_000));
    nanos.ok_or_else(|| PlanError {
        message: format!("invalid {EPOCH}: {epoch}; give seconds since 1970"),
        lines: None,
    })
}

struct Planner<'a> {
    document: &'a Document,
    settings: &'a Settings<'a>,
    /// The arguments before the first `FROM`, as `NAME=value`.
    globals: Vec<String>,
    stages: Vec<StagePlan>,
    /// The final state of each entry in `stages`.
    states: Vec<State>,
    /// A map from a stage's index in the Dockerfile to its index in `stages`.
    planned: BTreeMap<usize, usize>,
    missing: BTreeMap<ImageName, RangeInclusive<usize>>,
}

/// Why a stage is not planned yet.
enum Blocked {
    /// The stage with this index in the Dockerfile must be planned first.
    Needs(usize),
    Invalid(PlanError),
}

impl From<PlanError> for Blocked {
    fn from(error: PlanError) -> Self {
        Self::Invalid(error)
    }
}

impl Planner<'_> {
    fn plan_target(&mut self) -> Result<(), PlanError> {
        let document = self.document;
        let options = self.settings.options;
        let whole = |message: String| PlanError { message, lines: None };
        if document.stages.len() > MAX_STAGES {
            return Err(whole(format!("the Dockerfile has more than {MAX_STAGES} stages")));
        }
        let target = match options.target.as_str() {
            "" => document
                .stages
                .len()
                .checked_sub(1)
                .ok_or("dockerfile contains no stages to build".to_owned()),
            name => document.stage(name).ok_or_else(|| format!("target stage {name:?} could not be found")),
        };
        let target = target.map_err(whole)?;
        let platform = self.platform(&options.platform).map_err(whole)?;
        let given = |name: &str| options.build_args.get(name).cloned().flatten();
        for (name, value) in
            super::platform_arguments(&self.settings.host, &platform, &document.stages[target].name)
        {
            set_variable(&mut self.globals, &name, &given(&name).unwrap_or(value));
        }
        for statement in &document.global_args {
            let Command::Arg(arguments) = &statement.command else { continue };
            for (name, default) in arguments {
                let value = match (given(name), default) {
                    (Some(value), _) => value,
                    (None, Some(default)) => self.expand(default).map_err(PlanError::at(&statement.lines))?,
                    (None, None) => continue,
                };
                set_variable(&mut self.globals, name, &value);
            }
        }
        self.plan_with_dependencies(target)?;
        let image = &mut self.stages[self.planned[&target]].image;
        if !options.labels.is_empty() {
            image
                .config
                .get_or_insert_default()
                .labels
                .get_or_insert_default()
                .extend(options.labels.clone());
        }
        if !options.platform.is_empty()
            && (platform.architecture != image.architecture || !platform.variant.is_empty())
        {
            image.os = platform.os;
            image.architecture = platform.architecture;
            image.variant = platform.variant;
        }
        Ok(())
    }

    /// Plans a stage after the stages that it needs. Does not recurse, because a chain of stages may be long.
    fn plan_with_dependencies(&mut self, target: usize) -> Result<(), PlanError> {
        let mut path = vec![target];
        while let Some(index) = path.last() {
            match self.stage(*index) {
                Ok(()) => drop(path.pop()),
                Err(Blocked::Needs(other)) if path.contains(&other) => {
                    let message = format!("circular dependency detected on stage: {}", self.name(other));
                    return Err(PlanError::at(&self.document.stages[other].lines)(message));
                }
                Err(Blocked::Needs(other)) => path.push(other),
                Err(Blocked::Invalid(error)) => return Err(error),
            }
        }
        Ok(())
    }

    fn name(&self, index: usize) -> String {
        Some(self.document.stages[index].name.clone())
            .filter(|name| !name.is_empty())
            .unwrap_or(format!("stage-{index}"))
    }

    fn stage(&mut self, index: usize) -> Result<(), Blocked> {
        let stage = &self.document.stages[index];
        let name = self.name(index);
        let at = PlanError::at(&stage.lines);
        let (mut base, mut state) = self.begin(index, stage)?;
        let mut steps = Vec::new();
        if let Root::Context(_) = base {
            steps.push(copy_of_context(std::mem::replace(&mut base, Root::Scratch), stage, &mut state));
        }
        let triggers = state.config.on_build.take().unwrap_or_default();
        for trigger in triggers {
            let statement = Statement::of_trigger(&trigger, &stage.lines, self.document.escape);
            let statement = statement.map_err(|error| at(format!("invalid ONBUILD {trigger}: {error}")))?;
            let step = self.step(&statement, &mut state)?;
            steps.extend(step.map(|step| Step { name: format!("ONBUILD {}", step.name), ..step }));
        }
        for statement in &stage.statements {
            steps.extend(self.step(statement, &mut state)?);
        }

        let shown = if self.document.stages.len() == 1 && stage.name.is_empty() {
            String::new()
        } else {
            format!("{name} ")
        };
        let first = 1 + usize::from(matches!(base, Root::Image(_)));
        let total = (first - 1 + steps.len()).to_string();
        let label = |number: usize| format!("[{shown}{number:width$}/{total}] ", width = total.len());
        for (step, number) in steps.iter_mut().zip(first..) {
            step.name.insert_str(0, &label(number));
        }
        let ignores_cache = self.settings.options.no_cache
            || self.settings.no_cache_stages.iter().any(|listed| listed.eq_ignore_ascii_case(&name));
        self.stages.push(StagePlan {
            name,
            base,
            base_label: label(1),
            steps,
            image: state.image(),
            ignores_cache,
        });
        self.states.push(state);
        self.planned.insert(index, self.stages.len() - 1);
        Ok(())
    }

    /// Resolves a stage's `FROM`. Returns the stage's initial file tree and its initial state.
    fn begin(&mut self, index: usize, stage: &Stage) -> Result<(Root, State), Blocked> {
        let at = PlanError::at(&stage.lines);
        let name = self.expand(&stage.from).map_err(&at)?;
        if name.is_empty() {
            return Err(at(format!("base name ({}) should not be blank", stage.from)).into());
        }
        let written = Some(self.expand(&stage.platform).map_err(&at)?).filter(|text| !text.is_empty());
        let written = written.unwrap_or_else(|| self.settings.options.platform.clone());
        let platform = self.platform(&written).map_err(&at)?;
        let base = match self.document.named(&name, index) {
            Some(earlier) => self.stage_root(earlier, &written, &stage.lines)?,
            None => self.external(&name, &written, &stage.lines),
        };
        let state = match &base {
            Root::Stage(planned) => self.states[*planned].child(),
            Root::Image(name) if self.settings.images.contains_key(name) => {
                State::of_image(&self.settings.images[name])
            }
            Root::Scratch | Root::Image(_) | Root::Context(_) => {
                let Platform { os, architecture, variant } = platform;
                State::of_image(&ImageConfig { os, architecture, variant, ..ImageConfig::default() })
                    .in_root_directory()
            }
        };
        Ok((base, state))
    }

    fn step(&mut self, statement: &Statement, state: &mut State) -> Result<Option<Step>, Blocked> {
        let at = PlanError::at(&statement.lines);
        let applied = state.apply(statement, self.document.escape, &self.globals, self.settings.options);
        let Some((op, names)) = applied.map_err(&at)? else { return Ok(None) };
        if matches!(&op, Op::Run(run) if run.network == "host") && !self.settings.allow_host_network {
            return Err(at("network.host is not allowed; build with --allow network.host".into()).into());
        }
        let inputs = names.iter().map(|name| self.input(name, &statement.lines)).collect::<Result<_, _>>()?;
        let name = state.shown(statement, &op, self.document.escape);
        Ok(Some(Step { op: op.into(), inputs, name, lines: statement.lines.clone() }))
    }

    /// Resolves the value of `--from` or `from=`.
    fn input(&mut self, name: &str, lines: &RangeInclusive<usize>) -> Result<Root, Blocked> {
        let platform = self.settings.options.platform.clone();
        match self.document.stage(name) {
            Some(index) => self.stage_root(index, &platform, lines),
            None if name.is_empty() => Ok(Root::Context(String::new())),
            None if name.parse::<i64>().is_ok() => {
                Err(PlanError::at(lines)(format!("invalid stage index {name}")).into())
            }
            None => Ok(self.external(name, &platform, lines)),
        }
    }

    /// Returns the file tree of a stage, or of the named context that replaces the stage.
    fn stage_root(
        &mut self,
        index: usize,
        platform: &str,
        lines: &RangeInclusive<usize>,
    ) -> Result<Root, Blocked> {
        let name = &self.document.stages[index].name;
        match self.context(name) {
            Some(_) => Ok(self.external(name, platform, lines)),
            None => {
                self.planned.get(&index).map(|planned| Root::Stage(*planned)).ok_or(Blocked::Needs(index))
            }
        }
    }

    fn external(&mut self, name: &str, platform: &str, lines: &RangeInclusive<usize>) -> Root {
        let name = match self.context(name) {
            Some((name, ContextKind::Files)) => return Root::Context(name),
            Some((name, ContextKind::Image)) => name,
            Some((_, ContextKind::Empty)) => return Root::Scratch,
            None if name == "scratch" => return Root::Scratch,
            None => name.to_owned(),
        };
        let image = ImageName { name, platform: platform.to_owned() };
        if !self.settings.images.contains_key(&image) {
            self.missing.entry(image.clone()).or_insert_with(|| lines.clone());
        }
        Root::Image(image)
    }

    /// Finds a named context, and returns its name in the settings and its kind. Names are compared as image
    /// references, so `alpine` equals `docker.io/library/alpine:latest`.
    fn context(&self, name: &str) -> Option<(String, ContextKind)> {
        let canonical = |name: &str| {
            let lower = name.to_lowercase();
            Reference::parse(&lower).map_or(lower, |reference| reference.with_default_tag().canonical())
        };
        let found = self.settings.contexts.iter().find(|(known, _)| canonical(known) == canonical(name));
        found.map(|(known, kind)| (known.clone(), *kind))
    }

    fn platform(&self, text: &str) -> Result<Platform, String> {
        let platform = if text.is_empty() { Ok(self.settings.host.clone()) } else { Platform::parse(text) };
        platform.map(normalized).map_err(|error| format!("failed to parse platform {text}: {error}"))
    }

    fn expand(&self, word: &str) -> Result<String, String> {
        Expander { escape: self.document.escape, environment: &self.globals }.word(word)
    }
}

/// Returns the first step of a stage whose `FROM` names a directory context. The step copies that whole context into
/// the stage's first layer.
fn copy_of_context(context: Root, stage: &Stage, state: &mut State) -> Step {
    state.record(format!("{} # buildkit", stage.text), true);
    let sources = vec![CopySource::Files { selection: Selection::default(), unpack: false }];
    let copy = Copy { sources, destination: "/".into(), chown: String::new(), chmod: None, link: false };
    Step {
        op: Op::Copy(copy).into(),
        inputs: vec![context],
        name: stage.text.clone(),
        lines: stage.lines.clone(),
    }
}
