//! Implements the provider calls for Proxmox's servers and tagged resources.

use machine_cloud::{
    ApiResult, Call, Cloud, Launch, Owner, Power, Provider, Server, System, cleanup, optional,
};
use machine_core::driver::{DriverError, MachineDir};
use machine_driver::flags::invalid;
use machine_driver::{CreateRequest, DriverInfo, Resource, Scope, Sizing};
use machine_types::State;
use serde::Deserialize;
use uuid::Uuid;

use crate::api::{Api, Task, escape};
use crate::{Proxmox, agent, create};

pub(crate) const VM: &str = "vm";
pub(crate) const UPLOAD: &str = "upload";

#[derive(Deserialize)]
pub(crate) struct Vm {
    vmid: u32,
    node: String,
    name: Option<String>,
    tags: Option<String>,
    lock: Option<String>,
}

#[derive(Deserialize)]
struct Status {
    status: String,
    ha: Option<HighAvailability>,
}

#[derive(Deserialize)]
struct HighAvailability {
    #[serde(default)]
    managed: u8,
}

#[derive(Deserialize)]
struct Storage {
    storage: String,
    content: String,
}

impl Vm {
    /// Returns the VM's current path below `/nodes`, which changes when the VM migrates.
    fn id(&self) -> String {
        format!("{}/qemu/{}", self.node, self.vmid)
    }

    /// Returns the VM's owner. A clone that the user made has no owner: it has the same tags, but another VM id.
    fn owner(&self) -> Option<Owner> {
        Owner::from_tags(self.tags.as_ref()?).filter(|owner| create::vm_id(owner.machine) == self.vmid)
    }
}

/// Lists the VMs, and waits while the VM of `machine` is being created.
fn vms(api: &Api<'_>, machine: Option<Uuid>) -> ApiResult<Vec<Vm>> {
    api.call.wait_for("Proxmox to finish creating the virtual machine", || {
        let all: Vec<Vm> = api.get("/cluster/resources?type=vm")?;
        let is_pending =
            |vm: &Vm| machine.map(create::vm_id) == Some(vm.vmid) && vm.lock.as_deref() == Some("create");
        Ok((!all.iter().any(is_pending)).then_some(all))
    })
}

pub(crate) fn vm_of(api: &Api<'_>, machine: &MachineDir) -> ApiResult<Option<Vm>> {
    let is_it = |vm: &Vm| match vm.owner() {
        Some(owner) => owner.machine == machine.id,
        // A newly created VM has no tags yet.
        None => vm.vmid == create::vm_id(machine.id) && vm.name == Some(machine.name.host_name()),
    };
    Ok(vms(api, None)?.into_iter().find(is_it))
}

/// Fetches a VM's current status. The status in the list of all VMs is some seconds out of date.
fn status(api: &Api<'_>, id: &str) -> ApiResult<Status> {
    api.get(&format!("/nodes/{id}/status/current"))
}

fn is_running(api: &Api<'_>, id: &str) -> ApiResult<bool> {
    Ok(status(api, id)?.status == "running")
}

fn power_off(api: &Api<'_>, id: &str) -> ApiResult<()> {
    let path = format!("/nodes/{id}/status/stop");
    if status(api, id)?.ha.is_none_or(|ha| ha.managed == 0) {
        return api.run("POST", &path, &[("overrule-shutdown", "1".into())]);
    }
    // For a VM managed by HA, `overrule-shutdown` is rejected, and the task ends as soon as the request is queued.
    api.run("POST", &path, &[])?;
    api.call
        .wait_for("the HA manager to stop the virtual machine", || Ok((!is_running(api, id)?).then_some(())))
}

pub(crate) fn delete_upload(api: &Api<'_>, volume: &String) -> ApiResult<()> {
    let path = format!("{}/content/{}", api.import_storage(), escape(volume));
    api.call.retry(|| if api.uploads()?.contains(volume) { api.run("DELETE", &path, &[]) } else { Ok(()) })
}

impl Provider for Proxmox {
    fn system(&self) -> System {
        System::Hostos
    }

    fn check(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        if self.address.is_none() && agent::is_missing(self, machine) {
            return Err(DriverError::check("this image has no guest agent to report an address from DHCP")
                .hint("choose a newer image, or give `--proxmox-address`")
                .into());
        }
        let storages: Vec<Storage> = Api::new(self, call)?.get(&format!("/nodes/{}/storage", self.node))?;
        for (name, content, flag) in
            [(&self.storage, "images", "storage"), (&self.image_storage, "import", "image-storage")]
        {
            if !storages.iter().any(|it| it.storage == *name && it.content.split(',').any(|it| it == content))
            {
                let message = format!(
                    "the token sees no storage `{name}` with the content type `{content}` on `{}`",
                    self.node
                );
                let hint = format!(
                    "enable it under Datacenter > Storage, or choose another with `--proxmox-{flag}`"
                );
                return Err(DriverError::check(message).hint(hint).into());
            }
        }
        Ok(())
    }

    fn create(&self, call: &Call<'_>, launch: &Launch<'_>) -> ApiResult<()> {
        create::create(&Api::new(self, call)?, launch)
    }

    fn server(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<Option<Server>> {
        let api = Api::new(self, call)?;
        let Some(id) = vm_of(&api, machine)?.map(|vm| vm.id()) else { return Ok(None) };
        let Some(is_running) = optional(is_running(&api, &id))? else { return Ok(None) };
        let state = if is_running { State::Running } else { State::Stopped };
        let address = match self.address {
            Some(_) => Some(self.nth_address(0)?.0.into()),
            None if is_running && self.is_new => agent::address(&api, &id, machine)?,
            // Ignore errors, so that the machine can be stopped even if its guest agent is down. The stored address is
            // then kept.
            None if is_running => agent::address(&api, &id, machine).unwrap_or_default(),
            None => None,
        };
        Ok(Some(Server {
            id,
            state,
            address,
            private_address: address,
            ssh_port: self.ssh_port,
            ..Server::default()
        }))
    }

    fn power(&self, call: &Call<'_>, _machine: &MachineDir, server: &Server, power: Power) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        let id = &server.id;
        match power {
            Power::On => api.run("POST", &format!("/nodes/{id}/status/start"), &[]),
            // Do not wait for this task, which lasts until the machine is off. The caller waits for the shutdown with
            // its own timeout.
            Power::Shutdown => {
                api.send::<Task>("POST", &format!("/nodes/{id}/status/shutdown"), &[]).map(drop)
            }
            Power::Off => power_off(&api, id),
        }
    }

    fn knows(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<bool> {
        cleanup::is_known(call, machine, self)
    }

    fn remove(&self, call: &Call<'_>, machine: &MachineDir) -> ApiResult<()> {
        cleanup::remove_all(call, machine, self)
    }
}

impl Cloud for Proxmox {
    const INFO: DriverInfo = DriverInfo {
        name: "proxmox",
        summary: "a virtual machine on Proxmox VE",
        scope: Scope::Machine,
        sizing: Sizing::CommonFlags,
    };
    const SECRETS: &'static [(&'static str, &'static str)] = &[("proxmox-token-secret", "TokenSecret")];

    fn configure(&mut self, request: &CreateRequest<'_>) -> Result<(), DriverError> {
        if self.address.is_some() {
            let (address, bits) = self.nth_address(request.index)?;
            self.address = Some(format!("{address}/{bits}"));
        } else if self.gateway.is_some() {
            return Err(invalid("--proxmox-gateway requires --proxmox-address; leave both out for DHCP"));
        }
        self.is_new = true;
        self.memory = request.size.memory.unwrap_or(self.memory);
        self.cpus = request.size.cpus.unwrap_or(self.cpus);
        self.disk = request.size.disk.unwrap_or(self.disk);
        self.disk_image = request.workstation.disk_image(self.image.take().as_deref())?;
        Ok(())
    }

    fn resources(&self, call: &Call<'_>, machine: Option<Uuid>) -> ApiResult<Vec<Resource>> {
        let api = Api::new(self, call)?;
        let vms = vms(&api, machine)?;
        let uploads = api.uploads()?;
        let vms = vms.iter().filter_map(|vm| {
            // Until a VM is tagged, its uploaded config drive still exists, and the drive's name holds the tags.
            let mut owners = uploads.iter().filter_map(|id| Owner::from_tags(id));
            let owner = vm.owner().or_else(|| owners.find(|it| create::vm_id(it.machine) == vm.vmid))?;
            Some(owner.resource(VM, &vm.id(), vm.name.as_deref().unwrap_or_default()))
        });
        let uploads =
            uploads.iter().filter_map(|id| Some(Owner::from_tags(id)?.resource(UPLOAD, id, "config drive")));
        Ok(vms.chain(uploads).collect())
    }

    fn delete(&self, call: &Call<'_>, resource: &Resource) -> ApiResult<()> {
        let api = Api::new(self, call)?;
        let id = &resource.id;
        if resource.kind == UPLOAD {
            return delete_upload(&api, id);
        }
        let deleted = call.retry(|| {
            if is_running(&api, id)? {
                power_off(&api, id)?;
            }
            api.run("DELETE", &format!("/nodes/{id}?purge=1&destroy-unreferenced-disks=1"), &[])
        });
        optional(deleted).map(drop)
    }
}
