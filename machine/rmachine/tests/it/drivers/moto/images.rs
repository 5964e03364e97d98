//! Tests the upload of our image through moto's EBS API.

use super::rig::Cloud;

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn an_image_is_uploaded_once_and_removed_after_a_failure() {
    let Some(cloud) = Cloud::start() else { return };
    boot_disk::testing::release(&cloud.path("home/image"), "1.0.0").unwrap();
    // These hosts cannot boot an image, so the launch is made to fail.
    let uploads = || {
        let output = cloud.ok(
            "! RMACHINE_IMAGE=$PWD/image rmachine create -d amazonec2 --hostos --amazonec2-iam-instance-profile none a 2>&1",
        );
        assert!(output.contains("RunInstances"), "{output}");
        output.contains("uploading the image")
    };
    assert!(uploads());
    assert_eq!(
        cloud.ec2("DescribeSnapshots&Filter.1.Name=tag-key&Filter.1.Value.1=rmachine", "snapshotId"),
        [""; 0]
    );

    // moto drops the tags of `RegisterImage`, so the image has stayed. With its tags, it is used again and then removed.
    let images =
        |element| cloud.ec2("DescribeImages&Filter.1.Name=name&Filter.1.Value.1=rmachine-*", element);
    let image = images("imageId").remove(0);
    let id = machine_cloud::claims::id(&images("name")[0]).to_string();
    for (key, value) in [("rmachine", id), ("rmachine-store", cloud.ok("cat .rmachine/id"))] {
        cloud.ec2(&format!("CreateTags&ResourceId.1={image}&Tag.1.Key={key}&Tag.1.Value={value}"), "return");
    }
    assert!(!uploads());
    assert_eq!(images("imageId"), [""; 0]);
}
