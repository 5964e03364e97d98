//! Adapts a built-in cloud to rmachine's table of drivers. A cloud's flags are also its stored settings.

use std::marker::PhantomData;

use clap::{ArgMatches, Args, Command};
use machine_core::driver::{Cancel, Driver, DriverError, MachineDir};
use machine_driver::flags::parse;
use machine_driver::{Arch, CreateRequest, DriverInfo, DriverKind, Inventory, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use crate::credentials::{self, Secrets};
use crate::{ApiResult, Call, Provider, ServerDriver, Timing, stored_settings};

/// A provider whose resources are tagged.
pub trait Cloud: Provider + Args + Serialize + DeserializeOwned + 'static {
    /// The driver's name and capabilities.
    const INFO: DriverInfo;
    /// The flag id and the field name of each secret. These fields must not be serialized.
    const SECRETS: &'static [(&'static str, &'static str)];

    /// Completes the parsed flags from the environment variables and files that the provider's own tools use.
    fn complete(&mut self, _flags: &ArgMatches) -> Result<(), DriverError> {
        Ok(())
    }

    /// Validates and completes the flags of a new machine, without network access.
    fn configure(&mut self, request: &CreateRequest<'_>) -> Result<(), DriverError>;

    /// The settings of a machine that docker-machine created with a driver of the same name.
    fn from_docker_machine(_data: &Value) -> Option<Self> {
        None
    }

    /// Lists the tagged resources, servers first. If `machine` is given, the resources of other machines may be
    /// omitted.
    fn resources(&self, call: &Call<'_>, machine: Option<Uuid>) -> ApiResult<Vec<Resource>>;

    /// See [`Inventory::searched_part`].
    fn searched_part(&self) -> Option<String> {
        None
    }

    /// See [`Inventory::servers_of_cluster`].
    fn servers_of_cluster(&self, _call: &Call<'_>, _cluster: &str) -> ApiResult<Vec<Resource>> {
        Ok(Vec::new())
    }

    /// Deletes a resource, and succeeds if it is gone already.
    fn delete(&self, call: &Call<'_>, resource: &Resource) -> ApiResult<()>;

    /// Returns the id of the disk image that the driver uploads for this machine; see [`crate::claims::id`].
    fn image_id(&self) -> Option<Uuid> {
        None
    }

    /// See [`DriverKind::login_key`].
    fn login_key(&self) -> Result<Option<Vec<u8>>, DriverError> {
        Ok(None)
    }
}

/// The [`DriverKind`] of a cloud.
pub struct CloudKind<C> {
    timing: Timing,
    cloud: PhantomData<fn() -> C>,
}

impl<C: Cloud> CloudKind<C> {
    /// Creates the driver kind with these timeouts.
    #[must_use]
    pub const fn new(timing: Timing) -> Self {
        Self { timing, cloud: PhantomData }
    }

    fn completed(flags: &ArgMatches) -> Result<C, DriverError> {
        let mut cloud: C = parse(flags)?;
        cloud.complete(flags)?;
        Ok(cloud)
    }

    fn driver(
        &self,
        cloud: C,
        request: &CreateRequest<'_>,
        secrets: Secrets,
    ) -> Result<ServerDriver, DriverError> {
        let settings = serde_json::to_value(&cloud)
            .map_err(|error| DriverError::check("the flags cannot be stored").source(error))?;
        Ok(ServerDriver::new(C::INFO.name, cloud, request, settings, secrets).with_timing(self.timing))
    }

    fn stored(data: &Value, secrets: Secrets) -> Result<C, DriverError> {
        let invalid = || DriverError::failed(format!("config.json does not describe {}", C::INFO.summary));
        let Some(Value::Object(mut settings)) = stored_settings(data).cloned() else {
            return C::from_docker_machine(data).ok_or_else(invalid);
        };
        settings.extend(secrets);
        serde_json::from_value(settings.into()).map_err(|error| invalid().source(error))
    }
}

impl<C: Cloud> DriverKind for CloudKind<C> {
    fn info(&self) -> DriverInfo {
        C::INFO
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        let own = C::augment_args(Command::new(C::INFO.name));
        let flags = own.get_arguments().map(|flag| flag.clone().hide_env_values(true));
        Ok(command.args(flags))
    }

    fn configure(&self, request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        let mut cloud = Self::completed(request.flags)?;
        cloud.configure(request)?;
        Ok(Box::new(self.driver(
            cloud,
            request,
            credentials::from_command_line(request.flags, C::SECRETS),
        )?))
    }

    fn load(&self, machine: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        let cloud = Self::stored(&data, credentials::load(machine)?)?;
        Ok(Box::new(ServerDriver::load(C::INFO.name, cloud, data)?.with_timing(self.timing)))
    }

    /// Resumes a create with its stored settings instead of the new flags. The new flags could select another region,
    /// where the existing resources would not be found.
    fn resume(&self, request: &CreateRequest<'_>, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        let mut secrets = credentials::load(request.machine)?;
        secrets.extend(credentials::from_command_line(request.flags, C::SECRETS));
        let arch = data["Arch"].as_str().and_then(Arch::from_name).unwrap_or_default();
        Ok(Box::new(self.driver(Self::stored(&data, secrets.clone())?, request, secrets)?.with_arch(arch)))
    }

    fn login_key(&self, flags: &ArgMatches) -> Result<Option<Vec<u8>>, DriverError> {
        parse::<C>(flags)?.login_key()
    }

    fn inventory(&self, flags: &ArgMatches) -> Result<Box<dyn Inventory>, DriverError> {
        Ok(Box::new(Account { cloud: Self::completed(flags)?, timing: self.timing }))
    }

    fn uploaded_image(&self, machine: &MachineDir, data: &Value) -> Option<(Uuid, Box<dyn Inventory>)> {
        let cloud = Self::stored(data, credentials::load(machine).ok()?).ok()?;
        Some((cloud.image_id()?, Box::new(Account { cloud, timing: self.timing })))
    }
}

struct Account<C> {
    cloud: C,
    timing: Timing,
}

impl<C: Cloud> Inventory for Account<C> {
    fn list(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError> {
        Ok(self.cloud.resources(&Call { cancel, observer: None, timing: self.timing }, None)?)
    }

    fn searched_part(&self) -> Option<String> {
        self.cloud.searched_part()
    }

    fn servers_of_cluster(&self, cancel: &Cancel, cluster: &str) -> Result<Vec<Resource>, DriverError> {
        Ok(self.cloud.servers_of_cluster(&Call { cancel, observer: None, timing: self.timing }, cluster)?)
    }

    fn delete(&self, cancel: &Cancel, resource: &Resource) -> Result<(), DriverError> {
        Ok(self.cloud.delete(&Call { cancel, observer: None, timing: self.timing }, resource)?)
    }
}
