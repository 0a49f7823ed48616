use std::os::unix::fs::PermissionsExt;

use milena_config::Properties;

use super::*;

fn secure(arguments: &[&str]) -> Result<i32, String> {
    let arguments: Vec<String> = arguments.iter().map(|a| (*a).to_owned()).collect();
    run(&arguments).map_err(|stop| match stop {
        Stop::Usage(text) | Stop::Message(text) => text,
        Stop::Status(status) => status.to_string(),
    })
}

#[test]
fn files_are_never_overwritten_and_keys_are_private() {
    let temp = tempfile::tempdir().expect("a directory");
    let directory = temp.path().join("é b");
    let path_text = directory.display().to_string();
    let line = ["--nodes", "k1.example.com,k2", "--directory", &path_text];
    assert_eq!(secure(&line), Ok(0));
    let secret = [
        "ca/ca.key",
        "admin.properties",
        "node-1/node.pem",
        "node-2/server.properties",
    ];
    let read = |name: &str| std::fs::read(directory.join(name)).expect(name);
    for name in secret {
        let mode = std::fs::metadata(directory.join(name)).expect(name);
        assert_eq!(mode.permissions().mode() & 0o777, 0o600, "{name}");
    }
    let before = secret.map(read);
    assert!(
        secure(&line)
            .expect_err("it is there")
            .contains("already exists")
    );
    assert_eq!(before, secret.map(read));

    let properties = Properties::parse(&read("node-2/server.properties")).expect("it is one");
    let data = directory.join("node-2/data").display().to_string();
    assert_eq!(properties.get("log.dirs"), Some(&data[..]));

    let extra = temp.path().join("k3.pem").display().to_string();
    let line = [
        "--directory",
        &path_text,
        "--certificate",
        &extra,
        "--names",
        "k3",
    ];
    assert_eq!(secure(&line), Ok(0));
    assert!(secure(&line).is_err(), "it is there");
}

#[test]
fn only_the_files_of_an_interrupted_run_are_replaced() {
    let temp = tempfile::tempdir().expect("a directory");
    let directory = temp.path().display().to_string();
    let generate = |nodes| secure(&["--nodes", nodes, "--directory", &directory]);
    let read = |name: &str| std::fs::read(temp.path().join(name)).expect(name);
    let obstacle = temp.path().join("node-2");
    std::fs::write(&obstacle, "").expect("it is written");
    generate("a,b").expect_err("a file has the name of the second directory");
    std::fs::remove_file(&obstacle).expect("it exists");
    let first_ca = read("node-1/ca.pem");

    std::fs::create_dir(temp.path().join("node-3")).expect("it is created");
    std::fs::write(temp.path().join("node-3/node.pem"), "").expect("it is written");
    let error = generate("a,b,c").expect_err("the interrupted run had no third node");
    assert!(error.contains("node-3/node.pem already exists"), "{error}");
    assert_eq!(read("node-1/ca.pem"), first_ca);

    assert_eq!(generate("a,b"), Ok(0));
    assert_eq!(read("node-1/ca.pem"), read("node-2/ca.pem"));
    generate("a,b").expect_err("the files are complete");
}

#[test]
fn invalid_node_hosts_are_rejected() {
    let ports = |text: &str| {
        let nodes = parse_nodes(text)?;
        Ok::<_, String>(nodes.iter().map(|n| n.clients.port).collect::<Vec<_>>())
    };
    assert_eq!(
        ports("localhost, localhost,localhost:9200"),
        Ok(vec![9092, 9095, 9200])
    );
    assert_eq!(ports("a,b"), Ok(vec![9092, 9092]));
    for (input, reason) in [
        ("", "is empty"),
        ("a,localhost", "a different machine"),
        ("a:9092,a:9094", "overlap"),
        ("a b", "neither a host name"),
        ("a:65535", "a port"),
        ("\"x", "neither"),
    ] {
        let error = ports(input).expect_err(input);
        assert!(error.contains(reason), "{error}");
    }
    assert!(check_user("a=b").is_err() && check_user("").is_err() && check_user("ops-1").is_ok());
}

#[test]
fn existing_nodes_with_separate_roles_and_a_static_quorum_get_their_own_listeners() {
    let temp = tempfile::tempdir().expect("a directory");
    let file = |name: &str, specific: &str| {
        let common = "controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@c1:9093\n";
        let path = temp.path().join(name);
        std::fs::write(&path, format!("{common}{specific}")).expect("it is written");
        path.display().to_string()
    };
    let controller = "process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://:9093\n";
    let broker = "process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://b2:9092\n";
    let with_tls = file("tls", &format!("{broker}ssl.keystore.type=PEM"));
    let controller = file("controller", controller);
    let broker = file("broker", broker);
    let directory = temp.path().join("secure");
    let path_text = directory.display().to_string();
    let existing =
        |files: &[&str]| secure(&["--existing", &files.join(","), "--directory", &path_text]);
    for (files, reason) in [
        (&[broker.as_str()][..], "lacks the file of voter 1"),
        (&[controller.as_str(), &controller], "given twice"),
        (
            &[controller.as_str(), &with_tls],
            "ssl.keystore.type is set",
        ),
    ] {
        let error = existing(files).expect_err(reason);
        assert!(error.contains(reason) && !directory.exists(), "{error}");
    }
    assert_eq!(existing(&[&controller, &broker]), Ok(0));
    for (file, key, expected) in [
        ("node-2/step-1", "controller.quorum.voters", "1@c1:9093"),
        ("node-2/step-2", "controller.quorum.voters", "1@c1:9193"),
        ("node-1/step-3", "listeners", "SECURE_CONTROLLER://:9193"),
        ("node-2/step-4", "allow.everyone.if.no.acl.found", "false"),
    ] {
        let bytes = std::fs::read(directory.join(format!("{file}.properties"))).expect(file);
        let properties = Properties::parse(&bytes).expect(file);
        assert_eq!(properties.get(key), Some(expected), "{file}");
    }
}
