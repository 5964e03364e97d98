//! The claims of Kubernetes' default storage class are volumes of the cluster. Kubernetes' own programs run on the
//! hosts of `cloud.py`, and SeaweedFS provides the bucket.

use super::rig::Cloud;

const BACKUPS: &str = "backups:
  to: s3://backups/prod
  endpoint: http://198.51.100.2:8333
  access-key-id: { file: key-id }
  secret-access-key: { file: key-secret }
  recipient: $(rmachine cluster backups keygen backup.key)";
/// A pod that adds the number of the next line to a file on each of its two claims, first to `data` and then to `log`.
const DATABASE: &str = "apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: 999}
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: localhost/box:1
        command: [sh, -c, 'n=$(cat /data/lines | wc -l); while :; do let n++; echo $n >>/data/lines; echo $n >>/log/lines; usleep 20000; done']
        volumeMounts: [{name: data, mountPath: /data}, {name: log, mountPath: /log, subPath: part}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
  - {metadata: {name: log}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
";
const VISITOR: &str = "apiVersion: v1
kind: Pod
metadata: {name: visitor}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: 'localhost/box:1', command: [sleep, 1d], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-db-0}}]
";
const APPLY: &str = "rmachine apply -y --timeout 240";
const DATA: &str = "default/data-db-0";

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_claim_is_backed_up_restored_and_moved() {
    let Some(cloud) = start() else { return };
    cloud.prints("rmachine status --cluster prod || true", DATA);
    cloud.prints(&format!("! rmachine volume rm {DATA}"), "`kubectl delete -n default pvc/data-db-0`");
    back_up(&cloud, "saved");

    // Both claims are of one instant, although the pod writes all the time.
    cloud.ok(&format!(
        "rmachine volume restore -y {DATA} --as data; rmachine volume restore -y default/log-db-0 --as log"
    ));
    let count =
        |path| cloud.ok(&format!("on b 'wc -l < /var/lib/docker/volumes/{path}'")).parse::<u32>().unwrap();
    assert!(count("data/_data/lines") - count("log/_data/part/lines") <= 1);

    std::fs::write(cloud.path("home/visitor.yaml"), VISITOR).unwrap();
    cloud.ok("kubectl create -f visitor.yaml; kubectl wait --timeout=120s --for=condition=Ready pod/visitor");
    write(&cloud, "mistake");
    let uid = "kubectl get pod/db-0 -o jsonpath={.metadata.uid}";
    let first = cloud.ok(uid);
    cloud.prints(&format!("! rmachine volume restore -y {DATA}"), "the pod default/visitor uses");
    assert_eq!(cloud.ok(uid), first);
    cloud.ok(&format!("kubectl delete pod/visitor; rmachine volume restore -y {DATA}"));
    pod_reads(&cloud, "b", "saved");

    write(&cloud, "moved");
    cloud.prints("rmachine rm -y b", &format!("{DATA} (used by kubernetes:pods) moves from b"));
    pod_reads(&cloud, "a", "moved");
    cloud.ok("kubectl exec db-0 -- cat /data/lines | awk '$1 != NR { exit 1 }'");

    cloud.ok("kubectl delete statefulset/db; kubectl delete pvc --all");
    cloud.eventually("rmachine volume ls > list; ! grep -E 'db-0|pv/' list");
    assert_eq!(cloud.ok("on a 'ls /var/lib/kubernetes/volumes'"), "");
    cloud.prints(&format!("rmachine volume backups {DATA}"), "SNAPSHOT");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_claim_survives_the_loss_of_its_server_and_of_everything() {
    let Some(cloud) = start() else { return };
    back_up(&cloud, "first");
    super::kubernetes::terminate(&cloud, "b");
    cloud.eventually("rmachine volume ls | grep 'data-db-0 .*unreachable'");
    cloud.prints("rmachine rm -y b", &format!("Restored {DATA} on a"));
    pod_reads(&cloud, "a", "first");

    cloud.ok("rmachine cluster backups now prod");
    back_up(&cloud, "last");
    cloud.prints("rmachine cluster rm -f prod", &format!("{DATA} (used by kubernetes:pods) is destroyed"));
    cloud.ok("rm -rf .rmachine .kube; sed -i '/role: worker/d' cluster.yaml");
    cloud.prints(&format!("{APPLY} --restore --key backup.key"), &format!("Restored {DATA} on a"));
    import_image(&cloud, "a");
    pod_reads(&cloud, "a", "last");
}

/// Creates a cluster whose worker `b` runs the database.
fn start() -> Option<Cloud> {
    if !["kube-apiserver", "docker-current"].into_iter().all(test_kit::has) {
        return None;
    }
    let cloud = Cloud::start()?;
    super::kubernetes::add_tools(&cloud);
    cloud.start_s3();
    let server = format!("driver: amazonec2, amazonec2-ami: {}, hostos: false", cloud.image());
    cloud.ok(&format!(
        "echo operator > key-id; echo bucket-secret > key-secret; cat > cluster.yaml <<END
name: prod
machines:
  - {{ names: [a], role: manager, {server} }}
  - {{ names: [b], role: worker, {server} }}
kubernetes: {{ dir: ../kubernetes }}
{BACKUPS}
END
{APPLY}"
    ));
    import_image(&cloud, "a b");
    std::fs::write(cloud.path("home/db.yaml"), DATABASE).unwrap();
    cloud.ok(
        "kubectl cordon a; kubectl create -f db.yaml; kubectl rollout status --timeout=120s statefulset/db",
    );
    cloud.ok("kubectl uncordon a");
    cloud.eventually("test $(rmachine volume ls | grep -c '^default/.*-db-0  *b  *available .* ago') = 2");
    Some(cloud)
}

fn import_image(cloud: &Cloud, machines: &str) {
    cloud.ok(&format!(
        "for name in {machines}; do tar -C ../root -c . | docker-on $name import -c 'ENV PATH=/bin' - localhost/box:1; done"
    ));
}

fn write(cloud: &Cloud, text: &str) {
    cloud.ok(&format!("kubectl exec db-0 -- sh -c 'echo {text} > /data/file'"));
}

fn back_up(cloud: &Cloud, text: &str) {
    write(cloud, text);
    cloud.ok(&format!("rmachine volume backup {DATA}"));
}

fn pod_reads(cloud: &Cloud, node: &str, text: &str) {
    cloud.eventually(&format!("sleep 1; kubectl exec db-0 -- grep -x {text} /data/file"));
    assert_eq!(cloud.ok("kubectl get pod/db-0 -o jsonpath={.spec.nodeName}"), node);
}
