//! Tests the upload of our image to EC2.

use machine_driver_amazonec2::AmazonEc2;
use machine_testbed::{Ec2Mock, Mock};

use crate::faults::collect_garbage;
use crate::{create, first_of_cluster, kind};

#[test]
fn an_image_is_uploaded_once_for_all_stores_and_each_architecture() {
    let mock = Mock::<Ec2Mock>::start();
    let launch = |flags| create(&kind::<AmazonEc2>(), &mock, &first_of_cluster(), flags);
    let snapshots = || mock.resources().iter().filter(|kind| **kind == "snapshot").count();
    let registered =
        || ["Architecture", "BootMode"].map(|name| mock.world().service.last_registration[name].clone());

    assert_eq!(launch("").unwrap().ssh().unwrap().user, "core");
    let blocks = mock.world().service.blocks.clone();
    assert_eq!([&blocks[&0][512..520], &blocks[&2047][(512 << 10) - 512..][..8]], [b"EFI PART"; 2]);
    assert_eq!(registered(), ["x86_64", "uefi-preferred"]);
    launch("").unwrap();
    assert_eq!(snapshots(), 1);

    launch("--amazonec2-instance-type t4g.small").unwrap();
    assert_eq!(registered(), ["arm64", "uefi"]);
    assert_eq!(launch("--amazonec2-instance-type future.large").err().unwrap().hint, "add `--arch arm64`");
    assert!(launch("--amazonec2-http-endpoint disabled").err().unwrap().message.contains("metadata service"));
    assert!(launch("--amazonec2-device-name /dev/sda1").err().unwrap().message.contains("/dev/xvda"));
    assert!(launch("--amazonec2-ami ami-2026").unwrap().has_own_ssh());
    assert_eq!(snapshots(), 2);
}

#[test]
fn a_damaged_upload_is_deleted() {
    let mock = Mock::<Ec2Mock>::start();
    mock.world().service.loses_a_block = true;
    let error = create(&kind::<AmazonEc2>(), &mock, &first_of_cluster(), "").err().unwrap();
    assert!(error.message.contains("did not complete"), "{error}");
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn gc_spares_backups_and_works_under_an_older_policy() {
    let mock = Mock::<Ec2Mock>::start();
    let kind = &kind::<AmazonEc2>();
    create(kind, &mock, &first_of_cluster(), "").unwrap();
    mock.world().service.back_up();
    collect_garbage(kind, &mock.flags());
    assert_eq!(mock.resources(), ["snapshot"]);
    mock.world().service.hides_snapshots = true;
    collect_garbage(kind, &mock.flags());
}
