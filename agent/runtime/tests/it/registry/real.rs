//! Debian's `docker-registry`, with certificates from `openssl` and an image that `skopeo` has pushed.

use shoal_common::registry::{ClientCertificate, RegistrySettings};
use shoal_image::{Access, check_settings};
use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::{Child, Command},
};

use super::{configure, fails, login, mock::layer, store, until};
use crate::common::within;

fn shell(dir: &Path, script: &str) {
    let ran = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(ran.status.success(), "{script}: {}", String::from_utf8_lossy(&ran.stderr));
}

/// All registries of one directory have the same images.
struct Registry {
    process: Child,
    host: String,
}

impl Registry {
    /// `more` continues the section `http` of its configuration.
    async fn start(dir: &Path, name: &str, more: &str) -> Self {
        let storage = if name == "cache" { "cache" } else { "data" };
        let config = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:0\n{more}",
            dir.join(storage).display()
        );
        let (file, log) = (dir.join(format!("{name}.yml")), dir.join(format!("{name}.log")));
        fs::write(&file, config).unwrap();
        let mut command = Command::new("docker-registry");
        let output = fs::File::create(&log).unwrap();
        command.arg("serve").arg(file).current_dir(dir).stdout(output.try_clone().unwrap()).stderr(output);
        let mut registry =
            Self { process: command.spawn().expect("docker-registry is installed"), host: String::new() };
        let host = || {
            let log = fs::read_to_string(&log).unwrap();
            Some(log.split_once("listening on ")?.1.split_once(['"', ','])?.0.to_owned())
        };
        until(|| host().is_some_and(|host| TcpStream::connect(host).is_ok())).await;
        registry.host = host().unwrap();
        registry
    }

    fn image(&self) -> String {
        format!("{}/team/app:v1", self.host)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn a_real_registry_works_with_http_tls_a_password_a_client_certificate_and_as_a_mirror() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    fs::write(dir.join("layer.tar"), layer("file", 300_000)).unwrap();
    shell(
        dir,
        "new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
         openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=127.0.0.1 -keyout self.key -out self.crt
         openssl req -x509 $new -subj /CN=authority -keyout ca.key -out ca.crt
         echo subjectAltName=IP:127.0.0.1 > names
         sign='openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial'
         openssl req $new -subj /CN=server -keyout server.key | $sign -extfile names -out server.crt
         openssl req $new -subj /CN=client -keyout client.key | $sign -out client.crt
         htpasswd -Bbc passwords me pw",
    );
    let tls = |name| format!("  tls:\n    certificate: {name}.crt\n    key: {name}.key\n");
    let plain = Registry::start(dir, "plain", "").await;
    let push = "skopeo --insecure-policy copy --dest-tls-verify=false tarball:layer.tar";
    shell(dir, &format!("{push} docker://{}", plain.image()));
    let password = "auth:\n  htpasswd:\n    realm: test\n    path: passwords\n";
    let private = Registry::start(dir, "private", &(tls("self") + password)).await;
    let mutual = Registry::start(dir, "mutual", &(tls("server") + "    clientcas: [ca.crt]\n")).await;
    let cache = Registry::start(dir, "cache", &format!("proxy:\n  remoteurl: http://{}\n", plain.host)).await;
    let trusting = |ca| RegistrySettings { ca: Some(read(ca)), ..RegistrySettings::default() };
    let anonymous = |settings| Access { login: None, settings };

    let (_host, images) = store().await;
    let id = within(images.pull(&plain.image())).await.unwrap().id;
    configure(&images, [(&plain.host, anonymous(trusting("ca.crt")))]);
    assert!(!fails(&images, &plain.image(), &[&format!("shoal registry set {} --http", plain.host)]).await);

    let (_host, images) = store().await;
    assert!(!fails(&images, &private.image(), &[&format!("shoal registry set {} --ca FILE", private.host)]).await);
    configure(&images, [(&private.host, anonymous(trusting("self.crt")))]);
    assert!(!fails(&images, &private.image(), &["UNAUTHORIZED", &format!("shoal login {}", private.host)]).await);
    within(images.check_login(&private.host, login("pw"))).await.unwrap();
    within(images.check_login(&private.host, login("wrong"))).await.unwrap_err();
    let allowed = Access { login: Some(login("pw")), settings: trusting("self.crt") };
    configure(&images, [(&private.host, allowed.clone())]);
    assert_eq!(within(images.pull(&private.image())).await.unwrap().id, id);

    let (_host, images) = store().await;
    configure(&images, [(&mutual.host, anonymous(trusting("ca.crt")))]);
    fails(&images, &mutual.image(), &[&format!("shoal registry set {} --cert FILE --key FILE", mutual.host)]).await;
    let showing = |key| RegistrySettings {
        client: Some(ClientCertificate { cert: read("client.crt"), key: read(key) }),
        ..trusting("ca.crt")
    };
    check_settings(&showing("client.key")).unwrap();
    assert!(check_settings(&showing("server.key")).unwrap_err().to_string().contains("--key is not the key"));
    assert!(check_settings(&trusting("ca.key")).unwrap_err().to_string().contains("--ca has no certificate"));
    configure(&images, [(&mutual.host, anonymous(showing("client.key")))]);
    assert_eq!(within(images.pull(&mutual.image())).await.unwrap().id, id);

    for mirror in [format!("http://{}", cache.host), format!("https://{}", private.host)] {
        let (_host, images) = store().await;
        let mirrored = anonymous(RegistrySettings { mirrors: vec![mirror], ..RegistrySettings::default() });
        // Nothing listens at the registry itself.
        configure(&images, [("127.0.0.1:1", mirrored), (&private.host, allowed.clone())]);
        assert_eq!(within(images.pull("127.0.0.1:1/team/app:v1")).await.unwrap().id, id);
    }
}
