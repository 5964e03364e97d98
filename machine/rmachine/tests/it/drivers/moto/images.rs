//! Tests the upload of our image through moto's EBS API.

use super::rig::Cloud;

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn an_image_is_uploaded_once_and_removed_by_gc() {
    let Some(cloud) = Cloud::start() else { return };
    boot_disk::testing::release(&cloud.path("home/image"), "1.0.0").unwrap();
    for is_first in [true, false] {
        // These hosts cannot boot an image, so the launch is made to fail.
        let output = cloud.ok(
            "! RMACHINE_IMAGE=$PWD/image rmachine create -d amazonec2 --hostos --amazonec2-iam-instance-profile none a 2>&1",
        );
        assert!(output.contains("RunInstances"), "{output}");
        assert_eq!(output.contains("uploading the image"), is_first, "{output}");
    }
    let tagged = "Filter.1.Name=tag-key&Filter.1.Value.1=rmachine";
    // moto drops the tags of `RegisterImage`, so copy them from the snapshot, which has the same tags.
    let image =
        cloud.ec2("DescribeImages&Filter.1.Name=name&Filter.1.Value.1=rmachine-*", "imageId").remove(0);
    let [keys, values] = ["key", "value"].map(|part| cloud.ec2(&format!("DescribeSnapshots&{tagged}"), part));
    for (key, value) in keys.iter().zip(values) {
        cloud.ec2(&format!("CreateTags&ResourceId.1={image}&Tag.1.Key={key}&Tag.1.Value={value}"), "return");
    }
    let count = |(action, id)| cloud.ec2(&format!("{action}&{tagged}"), id).len();
    let counts = || [("DescribeImages", "imageId"), ("DescribeSnapshots", "snapshotId")].map(count);
    assert_eq!(counts(), [1, 1]);
    cloud.ok("rmachine gc -d amazonec2 -y");
    assert_eq!(counts(), [0, 0]);
}
