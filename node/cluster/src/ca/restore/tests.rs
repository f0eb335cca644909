use std::{fs, path::Path, time::Duration};

use caxton_ca::{Protection, Terms, Which};
use caxton_environment::Environment;
use caxton_pki::{CertificateRequest, MlDsa87Key, P384Key};

use super::*;
use crate::{
    ca::{RevokedCertificates, Rotation},
    founding::{Founder, found_with},
    testing::placement,
};

const DAY: Duration = Duration::from_secs(86_400);

/// The CA of the node in this folder, which starts without a mesh, and has received these states.
pub(in crate::ca) async fn open(data: &Path, member_states: Vec<Vec<u8>>) -> Arc<Ca> {
    let placement = placement(data).await;
    for state in member_states {
        let _refused = placement.state.receive(&state, Environment::new().now());
    }
    Ca::open(placement, true).await.unwrap()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let place = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &place);
        } else {
            fs::copy(entry.path(), &place).unwrap();
        }
    }
    fs::set_permissions(to, fs::metadata(from).unwrap().permissions()).unwrap();
}

/// A cluster whose CA has revoked a certificate since the backup. Returns its state and the serial number.
async fn later_state(data: &Path, backup: &Path) -> (Vec<u8>, String) {
    let now = Environment::new().now();
    let founder = Founder::new(data, "acme.example", "node-1");
    found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
    copy(data, backup);
    let ca = open(data, Vec::new()).await;
    let request = CertificateRequest::of_own(&P384Key::generate().unwrap());
    let chain = ca.issue_operator(request, "ann".to_owned(), DAY).await;
    let serial = caxton_pki::Serial::of(&chain.unwrap()[0])
        .unwrap()
        .to_string();
    let taken = RevokedCertificates::Serial(serial.clone());
    ca.revoke(taken, "key-compromise").await.unwrap();
    (ca.published().bytes.clone(), serial)
}

fn revokes(held: &SignedState, serial: &str) -> bool {
    let mut lists = held.bundle.revocations().lists();
    lists.any(|list| {
        list.revocations()
            .any(|one| one.serial.to_string() == serial)
    })
}

#[tokio::test]
async fn restored_ca_merges_the_members_state_at_start() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (later, serial) = later_state(data.path(), backup.path()).await;
    let ca = open(backup.path(), vec![b"nonsense".to_vec(), later.clone()]).await;
    let (published, now) = (ca.published(), Environment::new().now());
    assert!(published.covers(&later, now) && revokes(&published, &serial));
    let members = state::own(&later, now).unwrap();
    assert!(published.rank > members.rank, "members take it over");
    assert!(matches!(members.next(&published.bytes, now), Ok(Some(_))));
}

#[tokio::test]
async fn restored_ca_merges_a_state_that_a_member_sends_back() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (later, serial) = later_state(data.path(), backup.path()).await;
    let ca = open(backup.path(), Vec::new()).await;
    let now = Environment::new().now();
    assert!(
        !ca.published().covers(&later, now),
        "it does not know better"
    );
    ca.token_create(DAY, 1, "admin", Vec::new()).await.unwrap();
    assert!(!ca.offer(&later, now).unwrap());
    let offered = ca.take_offered().expect("it is behind");
    let offered = ca.published().verified(&offered, now).unwrap();
    ca.merge(&offered).await.unwrap();
    assert!(ca.published().covers(&later, now) && revokes(&ca.published(), &serial));
    assert!(ca.published().rank > offered.rank);
    assert!(ca.offer(&later, now).unwrap());
    assert!(ca.take_offered().is_none(), "nothing is missing any more");
}

#[tokio::test]
async fn restored_store_merges_the_state_file_beside_it() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (later, serial) = later_state(data.path(), backup.path()).await;
    fs::write(backup.path().join("pki/cluster.state"), &later).unwrap();
    let ca = open(backup.path(), Vec::new()).await;
    let now = Environment::new().now();
    assert!(ca.published().covers(&later, now) && revokes(&ca.published(), &serial));
}

#[tokio::test]
async fn restored_ca_retires_the_root_that_members_have_retired() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let now = Environment::new().now();
    let founder = Founder::new(data.path(), "acme.example", "node-1");
    found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
    let ca = open(data.path(), Vec::new()).await;
    ca.rotate(Rotation::Root, async {}).await.unwrap();
    copy(data.path(), backup.path());
    ca.rotate(Rotation::Retire, async {}).await.unwrap();
    let later = ca.published().bytes.clone();
    let restored = open(backup.path(), vec![later.clone()]).await;
    let (published, now) = (restored.published(), Environment::new().now());
    let members = state::own(&later, now).unwrap();
    assert_eq!(members.bundle.mesh_roots().len(), 1);
    assert_eq!(published.bundle.mesh_roots(), members.bundle.mesh_roots());
    // The CA signs no new state at its start if the members' state lacks nothing. They accept the next one.
    restored
        .publish_state(&restored.roster.lock().await)
        .await
        .unwrap();
    let next = members.next(&restored.published().bytes, now);
    let next = next.unwrap().expect("it is newer");
    assert_eq!(next.bundle.mesh_roots(), members.bundle.mesh_roots());
}

const MEMBERS: [&str; 3] = ["kept", "removed", "revoked"];

/// Issues a member's certificates. Returns the serial number of the one for the mesh.
async fn issue(ca: &Ca, name: &str) -> String {
    let id = ca.id(name).unwrap();
    let mesh = CertificateRequest::of_own(&MlDsa87Key::generate().unwrap());
    let web = CertificateRequest::of_own(&P384Key::generate().unwrap());
    let chains =
        ca.work(move |folder, now| Ok(folder.issue_member(&mesh, &web, &id, &[], DAY, now)?));
    let serial = caxton_pki::Serial::of(&chains.await.unwrap().mesh[0]);
    serial.unwrap().to_string()
}

/// The state of a cluster that has removed one member and revoked another since the backup.
async fn state_with_revoked_members(data: &Path, backup: &Path) -> Vec<u8> {
    let now = Environment::new().now();
    let founder = Founder::new(data, "acme.example", "node-1");
    found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
    let ca = open(data, Vec::new()).await;
    let mut grown = Offered::from(&*ca.published());
    for name in MEMBERS {
        issue(&ca, name).await;
        grown.state.members.push(name.to_owned());
    }
    ca.merge(&grown).await.unwrap();
    copy(data, backup);
    ca.remove("removed", Departure::Removed).await.unwrap();
    let revoked = RevokedCertificates::Node("revoked".to_owned());
    ca.revoke(revoked, "key-compromise").await.unwrap();
    ca.published().bytes.clone()
}

#[tokio::test]
async fn restored_ca_trusts_no_member_that_was_revoked_or_removed_since() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let later = state_with_revoked_members(data.path(), backup.path()).await;
    let restored = open(backup.path(), vec![later]).await;
    assert_eq!(
        MEMBERS.map(|name| restored.roster().is_trusted(name)),
        [true, false, false]
    );
    assert_eq!(restored.published().state.removed, ["removed"]);
}

#[tokio::test]
async fn interrupted_merge_keeps_revoked_members_locked_out() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let later = state_with_revoked_members(data.path(), backup.path()).await;
    let ca = open(backup.path(), Vec::new()).await;
    assert_eq!(MEMBERS.map(|name| ca.roster().is_trusted(name)), [true; 3]);
    let now = Environment::new().now();
    let offered = ca.published().verified(&later, now).unwrap();
    // As if the members had confirmed the state of the backup.
    ca.set_agreed(Some(ca.published())).await.unwrap();
    // The merge fails after it has written the lists to `ca.json`.
    let obstacle = backup.path().join("pki/ca/trust.pem");
    fs::remove_file(&obstacle).unwrap();
    fs::create_dir(&obstacle).unwrap();
    ca.merge(&offered).await.unwrap_err();
    assert!(!ca.roster().is_trusted("revoked"));
    ca.close().await;
    fs::remove_dir(&obstacle).unwrap();

    let reopened = Ca::open(ca.placement.clone(), true).await.unwrap();
    reopened.merge(&offered).await.unwrap();
    assert_eq!(
        MEMBERS.map(|name| reopened.roster().is_trusted(name)),
        [true, false, false]
    );
    assert_eq!(reopened.published().state.removed, ["removed"]);
}

#[tokio::test]
async fn restored_ca_merges_revocations_also_after_it_has_signed_later_lists() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let later = state_with_revoked_members(data.path(), backup.path()).await;
    let ca = open(backup.path(), Vec::new()).await;
    // The number of a list is its time, which members accept a little early.
    let ahead = Duration::from_secs(20);
    ca.work(move |folder, now| Ok(folder.set_list_lifetime(2 * DAY, now + ahead)?))
        .await
        .unwrap();
    let offered = ca.published().verified(&later, Environment::new().now());
    ca.merge(&offered.unwrap()).await.unwrap();
    assert!(!ca.roster().is_trusted("revoked"));
    assert!(ca.published().covers(&later, Environment::new().now()));
}

#[tokio::test]
async fn member_that_was_revoked_only_in_the_folder_is_locked_out() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    state_with_revoked_members(data.path(), backup.path()).await;
    let ca = open(backup.path(), Vec::new()).await;
    ca.work(|folder, now| Ok(folder.revoke_member("revoked", now)?))
        .await
        .unwrap();
    ca.close().await;
    let reopened = Ca::open(ca.placement.clone(), true).await.unwrap();
    assert_eq!(
        MEMBERS.map(|name| reopened.roster().is_trusted(name)),
        [true, true, false]
    );
}

#[tokio::test]
async fn older_serial_that_was_revoked_in_the_folder_locks_out_its_member_and_revokes_join_tokens()
{
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    state_with_revoked_members(data.path(), backup.path()).await;
    let ca = open(backup.path(), Vec::new()).await;
    ca.token_create(DAY, 1, "admin", Vec::new()).await.unwrap();
    let serial = issue(&ca, "revoked").await;
    issue(&ca, "revoked").await;
    ca.work(move |folder, now| Ok(folder.revoke(Which::Serial(&serial), "key-compromise", now)?))
        .await
        .unwrap();
    ca.close().await;
    let reopened = Ca::open(ca.placement.clone(), true).await.unwrap();
    assert_eq!(
        MEMBERS.map(|name| reopened.roster().is_trusted(name)),
        [true, true, false]
    );
    assert!(reopened.roster().tokens.is_empty());
}

#[tokio::test]
async fn removed_member_that_rejoined_after_the_backup_stays_trusted() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    state_with_revoked_members(data.path(), backup.path()).await;
    let ca = open(backup.path(), Vec::new()).await;
    let rejoined = ["kept", "removed"];
    for name in rejoined {
        ca.remove(name, Departure::Removed).await.unwrap();
    }
    // As if the members had confirmed the removals.
    ca.set_agreed(Some(ca.published())).await.unwrap();
    let mut later = Offered::from(&*ca.published());
    later.state.removed.clear();
    later.state.members.extend(rejoined.map(str::to_owned));
    ca.merge(&later).await.unwrap();
    // One member has a single record after its revoked ones, and the other has none.
    let id = ca.id("kept").unwrap();
    let request = CertificateRequest::of_own(&MlDsa87Key::generate().unwrap());
    ca.work(move |folder, now| Ok(folder.issue_mesh(&request, &id, &[], DAY, now)?))
        .await
        .unwrap();
    ca.token_create(DAY, 1, "admin", Vec::new()).await.unwrap();
    ca.close().await;
    let reopened = Ca::open(ca.placement.clone(), true).await.unwrap();
    assert_eq!(
        MEMBERS.map(|name| reopened.roster().is_trusted(name)),
        [true; 3]
    );
    assert_eq!(reopened.roster().tokens.len(), 1);
}
