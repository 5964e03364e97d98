# A box with a name, a private network and a provisioner.
export VAGRANT_CHECKPOINT_DISABLE=1
cat >Vagrantfile <<'END'
Vagrant.configure("2") do |config|
  config.vm.box = "rmachine"
  config.vm.hostname = "web"
  config.vm.network "private_network", ip: "192.168.56.10"
  config.vm.provision "shell", inline: "docker volume create data"
  config.vm.provider :libvirt do |libvirt|
    libvirt.driver = "qemu"
    libvirt.cpu_mode = "custom"
    libvirt.cpu_model = "qemu64"
    libvirt.management_network_name = "lan"
    libvirt.serial type: "file", source: { path: "/work/web.log" }
  end
end
END
vagrant box add --name rmachine host.box
timeout 900 vagrant up
prints '^web here data' vagrant ssh -c 'echo $(cat /etc/hostname /etc/from-config) $(docker volume ls -q)'
prints '192.168.56.10/24' virsh domifaddr work_default --source agent

# Vagrant has replaced its published keys with one for this machine.
login=(ssh -o BatchMode=yes -o StrictHostKeyChecking=no core@192.168.56.10 -i)
"${login[@]}" .vagrant/machines/default/libvirt/private_key true
for key in rsa ed25519; do
    test -f ~/.vagrant.d/insecure_private_keys/vagrant.key.$key
    prints 'Permission denied' "${login[@]}" ~/.vagrant.d/insecure_private_keys/vagrant.key.$key true
done
vagrant halt
grep 'stopping:' web.log
vagrant destroy -f
