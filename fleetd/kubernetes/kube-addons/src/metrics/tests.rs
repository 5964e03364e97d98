//! Tests which clients may call the metrics API.

use test_kit::Authority;

use super::*;

#[tokio::test]
async fn only_the_front_proxy_is_served() {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let [ca, proxy_ca] = ["ca", "proxy"].map(|name| Authority::new(&directory.path().join(name), name));
    let (cert, key) = ca.issue("server", "", "127.0.0.1");
    let serving = directory.path().join("serving.pem");
    std::fs::write(&serving, [cert, key].map(|path| std::fs::read(path).unwrap()).concat()).unwrap();
    let [ca_file, front_proxy_ca] = [&ca, &proxy_ca].map(|it| it.dir().join("ca.pem"));
    let files = Files { ca: ca_file.clone(), admin: serving.clone(), serving, front_proxy_ca };
    let nodes = tokio::sync::watch::channel(kube_client::Snapshot::default()).1;
    let server = serve(Client::new("http://127.0.0.1:1", None, None), nodes, files);
    let clients = async {
        let endpoint = format!("https://127.0.0.1:{PORT}");
        let path = "/apis/metrics.k8s.io/v1beta1";
        for (issuer, name, served) in
            [(&proxy_ca, FRONT_PROXY, true), (&proxy_ca, "other", false), (&ca, FRONT_PROXY, false)]
        {
            let (cert, key) = issuer.issue(name, "", "client");
            let response = Client::from_files(&endpoint, &ca_file, &cert, &key).unwrap().get(path).await;
            assert_eq!(response.is_ok(), served, "{name}: {response:?}");
        }
        let anonymous = tls::Tls::from_files(&ca_file, None, None).unwrap();
        assert!(Client::new(&endpoint, Some(anonymous), None).get(path).await.is_err());
    };
    tokio::select! {
        biased;
        () = server => panic!("the server ended"),
        () = clients => {}
    }
}
