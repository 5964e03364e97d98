//! The examples that help prints below a command's flags. Every command needs one.

pub(crate) const EXAMPLES: &[(&str, &str)] = &[
    ("active", "rmachine active"),
    (
        "apply",
        "rmachine apply --dry-run cluster.yaml
         rmachine apply --yes --prune cluster.yaml
         rmachine apply --restore --key backup.key cluster.yaml
         rmachine apply --schema > cluster.schema.json",
    ),
    ("clone", "rmachine clone --start web web2"),
    (
        "cluster",
        "rmachine create --cluster demo a b c    # create it, with its machines
         rmachine cluster status
         rmachine cluster stop --cluster demo",
    ),
    (
        "cluster address",
        "rmachine cluster address add 192.168.1.50
         rmachine cluster address ls",
    ),
    ("cluster address add", "rmachine cluster address add 192.168.1.50"),
    ("cluster address ls", "rmachine cluster address ls"),
    ("cluster address rm", "rmachine cluster address rm 192.168.1.50"),
    ("cluster audit", "rmachine cluster audit --user ann --since 24h"),
    ("cluster backup", "rmachine cluster backup demo.db"),
    (
        "cluster backups",
        "rmachine cluster backups set --every 6h --keep 28
         rmachine cluster backups ls",
    ),
    ("cluster backups keygen", "rmachine cluster backups keygen backup.key"),
    ("cluster backups ls", "rmachine cluster backups ls"),
    ("cluster backups now", "rmachine cluster backups now"),
    (
        "cluster backups set",
        "rmachine cluster backups set --every 6h --keep 28
         rmachine cluster backups set --no-upload",
    ),
    (
        "cluster cert",
        "rmachine cluster cert issue --cluster prod db --prefix /service/db/
         rmachine cluster cert ls",
    ),
    ("cluster cert issue", "rmachine cluster cert issue --cluster prod db --prefix /service/db/"),
    ("cluster cert ls", "rmachine cluster cert ls"),
    ("cluster cert renew", "rmachine cluster cert renew db"),
    ("cluster cert revoke", "rmachine cluster cert revoke --cluster prod db"),
    ("cluster create", "rmachine cluster create demo"),
    ("cluster export", "rmachine cluster export infra    # writes infra/cluster.yaml"),
    ("cluster hand-over", "rmachine cluster hand-over --cluster prod ann --recovery-key prod.key"),
    (
        "cluster harden",
        "rmachine cluster harden --cluster prod --dry-run
         rmachine cluster harden --cluster prod --worker-prefix /services/",
    ),
    (
        "cluster join",
        "rmachine cluster join --cluster demo web
         rmachine cluster join --role worker web2 web3",
    ),
    (
        "cluster kubernetes",
        "rmachine cluster kubernetes
         rmachine cluster kubernetes --kubernetes-version 1.36.2",
    ),
    (
        "cluster leave",
        "rmachine cluster leave --dry-run c
         rmachine cluster leave c",
    ),
    (
        "cluster login",
        "rmachine cluster login TOKEN
         rmachine cluster login --recovery-key prod.key",
    ),
    ("cluster logout", "rmachine cluster logout --cluster prod"),
    (
        "cluster ls",
        "rmachine cluster ls
         rmachine cluster ls --json",
    ),
    (
        "cluster port",
        "rmachine cluster port add 80 443
         rmachine cluster port ls",
    ),
    (
        "cluster port add",
        "rmachine cluster port add 80 443
         rmachine cluster port add 5432 --from 198.51.100.0/24",
    ),
    ("cluster port ls", "rmachine cluster port ls"),
    ("cluster port rm", "rmachine cluster port rm 5432 --from 198.51.100.0/24"),
    (
        "cluster recover",
        "rmachine cluster recover --cluster prod --dry-run
         rmachine cluster recover --cluster prod --from a",
    ),
    (
        "cluster recovery-key",
        "rmachine cluster recovery-key --cluster prod prod.key
         rmachine cluster login --recovery-key prod.key    # on a new workstation",
    ),
    (
        "cluster restore",
        "rmachine cluster restore --cluster demo demo.db
         rmachine cluster restore --cluster demo s3://backups/demo --key backup.key",
    ),
    (
        "cluster rm",
        "rmachine cluster rm --cluster demo --destroy --dry-run
         rmachine cluster rm --cluster demo --destroy",
    ),
    ("cluster rotate", "rmachine cluster rotate --cluster demo"),
    ("cluster show", "rmachine cluster show --cluster prod"),
    ("cluster start", "rmachine cluster start --cluster demo"),
    (
        "cluster status",
        "rmachine cluster status
         rmachine cluster status --cluster prod --json",
    ),
    ("cluster stop", "rmachine cluster stop --cluster demo"),
    (
        "cluster support-bundle",
        "rmachine cluster support-bundle
         rmachine cluster support-bundle --cluster prod report.tar.gz",
    ),
    (
        "cluster token",
        "rmachine cluster token
         rmachine cluster token --cluster prod --manager --rotate",
    ),
    (
        "cluster updates",
        "rmachine cluster updates show
         rmachine cluster updates off",
    ),
    ("cluster updates off", "rmachine cluster updates off"),
    ("cluster updates set", "rmachine cluster updates set SOURCE=https://updates.example.com"),
    ("cluster updates show", "rmachine cluster updates show"),
    (
        "cluster user",
        "rmachine cluster user add --cluster prod ann --role read
         rmachine cluster user ls",
    ),
    (
        "cluster user add",
        "rmachine cluster user add --cluster prod ann --role admin
         rmachine cluster user add --cluster prod shop-ci --role deploy --stack shop --ci",
    ),
    ("cluster user ls", "rmachine cluster user ls --cluster prod"),
    ("cluster user rm", "rmachine cluster user rm --cluster prod ann"),
    (
        "completion",
        "source <(rmachine completion bash)     # in ~/.bashrc
         source <(rmachine completion zsh)      # in ~/.zshrc, below compinit
         rmachine completion fish | source      # in ~/.config/fish/config.fish",
    ),
    ("config", "docker $(rmachine config web) ps"),
    ("console", "rmachine console web"),
    (
        "create",
        "rmachine create web
         rmachine create --memory 2G --cpus 2 --disk 40G web
         rmachine create --cluster demo a b c
         rmachine create --cluster k --kubernetes a b c",
    ),
    (
        "dashboard",
        "rmachine dashboard
         rmachine dashboard --cluster prod --no-browser",
    ),
    (
        "deploy",
        "rmachine deploy
         rmachine deploy --dry-run -f compose.yaml -f compose.prod.yaml
         rmachine deploy --yes --prune --cluster prod --env-file prod.env",
    ),
    ("df", "rmachine df"),
    (
        "discovery",
        "rmachine discovery create
         rmachine discovery config --cluster lab -o lab.ign token://ID",
    ),
    ("discovery adopt", "rmachine discovery adopt --cluster lab 192.0.2.11"),
    ("discovery config", "rmachine discovery config --cluster lab -o lab.ign token://ID"),
    ("discovery create", "rmachine discovery create"),
    ("discovery ls", "rmachine discovery ls token://ID"),
    ("discovery serve", "rmachine discovery serve"),
    ("doctor", "rmachine doctor"),
    ("driver", "rmachine driver ls"),
    ("driver check", "rmachine driver check qemu --memory 512M"),
    ("driver ls", "rmachine driver ls"),
    (
        "env",
        "eval $(rmachine env web)        # docker talks to the machine web
         eval $(rmachine env --unset)    # and to this workstation again",
    ),
    ("etcdctl", "rmachine etcdctl get --prefix /services/"),
    ("export", "rmachine export web web.rmachine"),
    (
        "fleetctl",
        "rmachine fleetctl start web.service
         rmachine fleetctl --cluster prod list-units",
    ),
    (
        "gc",
        "rmachine gc --dry-run
         rmachine gc -d hetzner",
    ),
    (
        "image",
        "rmachine image ls
         rmachine image push --cluster demo shop/web:1",
    ),
    ("image add", "rmachine image add ~/Downloads/release"),
    ("image build", "rmachine image build --arch arm64"),
    ("image disk", "rmachine image disk --ignition config.bu host.qcow2"),
    ("image installer", "rmachine image installer rmachine.iso"),
    ("image keys", "rmachine image keys"),
    ("image ls", "rmachine image ls"),
    ("image publish", "rmachine image publish --channel stable /srv/updates"),
    ("image pull", "rmachine image pull"),
    ("image push", "rmachine image push --cluster demo shop/web:1"),
    ("image rm", "rmachine image rm 0.5.0"),
    ("image verify", "rmachine image verify"),
    ("import", "rmachine import --start web.rmachine"),
    ("inspect", "rmachine inspect --format '{{.Driver.IPAddress}}' web"),
    ("ip", "rmachine ip web"),
    ("kill", "rmachine kill web"),
    (
        "kubeconfig",
        "rmachine kubeconfig
         rmachine kubeconfig --cluster demo --print > demo.kubeconfig",
    ),
    (
        "kvctl",
        "rmachine kvctl put /greeting hello
         rmachine kvctl --cluster prod member list",
    ),
    (
        "logs",
        "rmachine logs web
         rmachine logs --follow web",
    ),
    (
        "ls",
        "rmachine ls
         rmachine ls -q --filter state=Stopped
         rmachine ls --format '{{.Name}}: {{.URL}}'",
    ),
    (
        "manual",
        "rmachine manual
         rmachine manual guides/volumes
         rmachine manual --print reference/engine | less",
    ),
    (
        "migrate",
        "rmachine migrate --from default dev    # all of this workstation's Docker
         rmachine migrate --from colima --volume shop_db dev",
    ),
    ("monitoring", "rmachine monitoring --cluster demo -o monitoring"),
    (
        "mount",
        "rmachine mount site web        # docker run -v $PWD/site:/www finds its files
         rmachine mount -u site web
         rmachine mount web            # what web sees",
    ),
    ("pause", "rmachine pause web"),
    (
        "port",
        "rmachine port add web 8080
         rmachine port ls web",
    ),
    (
        "port add",
        "rmachine port add web 8080       # localhost:8080 is port 8080 of web
         rmachine port add web 9090:80    # localhost:9090 is port 80 of web",
    ),
    ("port ls", "rmachine port ls web"),
    ("port rm", "rmachine port rm web 8080"),
    ("provision", "rmachine provision web"),
    (
        "prune",
        "rmachine prune --dry-run
         rmachine prune",
    ),
    (
        "pxe",
        "rmachine pxe serve --cluster demo
         rmachine pxe try --approve      # an empty QEMU machine boots and joins
         rmachine pxe ls",
    ),
    ("pxe approve", "rmachine pxe approve 52:54:00:12:34:56 --name rack1"),
    ("pxe forget", "rmachine pxe forget 52:54:00:12:34:56"),
    ("pxe ls", "rmachine pxe ls"),
    (
        "pxe serve",
        "rmachine pxe serve --cluster demo
         rmachine pxe serve --listen 192.168.1.10 --proxy",
    ),
    ("pxe try", "rmachine pxe try --approve"),
    ("regenerate-certs", "rmachine regenerate-certs web"),
    (
        "reinstall",
        "rmachine reinstall b
         rmachine reinstall --metal-interface eth0 b    # if it no longer starts",
    ),
    ("relocate", "rmachine relocate a=192.0.2.11 b=198.51.100.7"),
    ("rename", "rmachine rename web site"),
    ("restart", "rmachine restart web"),
    ("restore", "rmachine restore --restart web before"),
    ("resume", "rmachine resume web"),
    ("rm", "rmachine rm web"),
    (
        "scp",
        "rmachine scp -r site web:              # to /home/core/site
         rmachine scp web:/etc/os-release .",
    ),
    (
        "set",
        "rmachine set web                        # print what it has
         rmachine set web --memory 2G --disk 40G
         rmachine set web --cpus 2 --restart
         rmachine set web --engine-registry-mirror https://mirror.example.com",
    ),
    (
        "snapshot",
        "rmachine snapshot web --name before
         rmachine snapshot rm web before",
    ),
    ("snapshot create", "rmachine snapshot create web --name before"),
    ("snapshot ls", "rmachine snapshot ls web"),
    ("snapshot restore", "rmachine snapshot restore --restart web before"),
    ("snapshot rm", "rmachine snapshot rm web before"),
    ("snapshots", "rmachine snapshots web"),
    (
        "ssh",
        "rmachine ssh web
         rmachine ssh web journalctl -n 20",
    ),
    ("ssh-config", "rmachine ssh-config web >> ~/.ssh/config    # then: ssh web"),
    ("start", "rmachine start web"),
    (
        "status",
        "rmachine status web
         rmachine status --cluster demo",
    ),
    (
        "stop",
        "rmachine stop web
         rmachine stop --dry-run b    # what would move away from b",
    ),
    ("swarm", "rmachine swarm list token://ID"),
    (
        "upgrade",
        "rmachine upgrade web
         rmachine upgrade --cluster prod
         rmachine upgrade --cluster prod --watch",
    ),
    ("url", "rmachine url web"),
    (
        "use",
        "rmachine use web               # docker talks to web
         rmachine use --cluster prod    # docker and rmachine talk to prod
         rmachine use --unset           # docker talks to what it did before",
    ),
    (
        "version",
        "rmachine version
         rmachine version web",
    ),
    (
        "volume",
        "rmachine volume ls
         rmachine volume move shop_pgdata b
         rmachine volume backup shop_pgdata
         rmachine volume restore shop_pgdata --at 36h --as yesterday",
    ),
    ("volume backup", "rmachine volume backup shop_pgdata"),
    ("volume backups", "rmachine volume backups shop_pgdata"),
    (
        "volume ls",
        "rmachine volume ls
         rmachine volume ls --cluster prod --json",
    ),
    (
        "volume move",
        "rmachine volume move shop_pgdata b
         rmachine volume move shop_pgdata --cancel",
    ),
    ("volume promote", "rmachine volume promote shop_pgdata b"),
    (
        "volume restore",
        "rmachine volume restore shop_pgdata
         rmachine volume restore shop_pgdata --at 36h --as yesterday",
    ),
    ("volume rm", "rmachine volume rm shop_pgdata"),
];
