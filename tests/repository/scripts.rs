//! The scripts of the build on other machines than ours: without sudo, apt or git's history, and
//! with the settings of a used laptop.

use std::assert_matches;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// Runs a script in an empty project, as an ordinary user without a terminal. Returns its exit code
/// and its words.
fn run(script: &str) -> (Option<i32>, String) {
    let project = TempDir::new().unwrap();
    let script = format!("exec 2>&1; cp \"$0\"/{{Cargo.toml,scripts/lib/common.sh}} .\n{script}");
    let output = Command::new("bash")
        .args(["-euc", &script, env!("CARGO_MANIFEST_DIR")])
        .envs([("EUID", "1000"), ("GIT_CONFIG_GLOBAL", "/dev/null")])
        .env_remove("NOTICES")
        .env_remove("SOURCE_DATE_EPOCH")
        .current_dir(project.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    (output.status.code(), said.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Asks for a missing program, where these shell functions stand for apt and sudo.
fn install(functions: &str) -> (Option<i32>, String) {
    run(&format!(
        ". ./common.sh; ln -s $(type -P fmt sed tee) .; PATH=$PWD; {functions}\nprograms nft:nftables"
    ))
}

#[test]
fn missing_program_is_named_without_apt_or_sudo() {
    let (code, said) = install("");
    assert!(code == Some(1) && said.starts_with("Missing: nft. Install that with"), "{said}");
    let (code, said) = install("apt-get() { :; }");
    assert!(
        code == Some(1) && said.ends_with("root: scripts/lib/apt-install.sh nftables"),
        "{said}"
    );
}

#[test]
fn sudo_is_announced_and_asks_for_no_password_without_a_terminal() {
    let probe = "using sudo to install nftables [--non-interactive true]";
    let (code, said) = install("apt-get() { :; }; sudo() { echo \"[$*]\"; }");
    assert_eq!((code, said), (Some(0), format!("{probe} [scripts/lib/apt-install.sh nftables]")));
    let (code, said) = install("apt-get() { :; }; sudo() { echo \"[$*]\"; false; }");
    assert!(code == Some(1) && said.starts_with(&format!("{probe} Missing: nft.")), "{said}");
}

#[test]
fn crate_is_installed_unless_its_pinned_version_is_there() {
    let pin = |version: &str| {
        run(&format!(
            r#". ./common.sh; notice() {{ :; }}; cargo() {{ echo "$1 $2 $4"; }}
            mkdir -p target/tools/bin other; PATH=$PWD/other:$PATH
            echo 'echo ours' >target/tools/bin/tool; echo 'echo other' >other/tool
            chmod +x target/tools/bin/tool other/tool
            echo '"tool 1.2.30 (registry+URL)" = ["tool"]' >target/tools/.crates.toml
            crate tool {version}; tool"#
        ))
    };
    assert_eq!(pin("1.2.30"), (Some(0), "ours".to_owned()));
    assert_eq!(pin("1.2.3"), (Some(0), "install tool 1.2.3 ours".to_owned()));
}

/// The copies lack `scripts/lib`, so they must refuse before they load it.
#[test]
fn scripts_for_new_users_say_that_they_need_linux() {
    for name in ["demo", "image", "package"] {
        let (code, said) = run(&format!(
            "uname() {{ echo Darwin; }}; export -f uname; cp \"$0/scripts/{name}.sh\" .; bash {name}.sh"
        ));
        assert!(code == Some(1) && said.contains("needs Linux"), "{name}: {said}");
    }
}

#[test]
fn source_archive_has_a_date_and_no_history() {
    let script = ". ./common.sh; touch --date @1700000000 Cargo.toml
        source_date; SOURCE_DATE_EPOCH=7 source_date; has_history || echo none";
    assert_eq!(run(script), (Some(0), "1700000000 7 none".to_owned()));
}

#[test]
#[ignore = "needs git: scripts/test.sh runs it"]
fn missing_release_is_an_error_only_in_a_clone_with_our_history() {
    let history = |depth: u8, early: &str, last: &str| {
        run(&format!(
            "git init --quiet --initial-branch main origin
            for it in 1 2 3; do git -C origin -c user.name=a -c user.email=a@example.org commit -qm $it --allow-empty; done
            git clone --quiet --bare --depth {depth} \"file://$PWD/origin\" .git
            sed -i -E 's/(EARLY_COMMIT)=\\w+/\\1={early}/; s/(LAST_COMMIT)=\\w+/\\1={last}/' common.sh; . ./common.sh
            if has_history; then echo yes; else echo no; fi"
        ))
    };
    assert_eq!(history(9, "HEAD~2", "HEAD~"), (Some(0), "yes".to_owned()));
    assert_eq!(history(1, "HEAD~2", "HEAD~"), (Some(0), "no".to_owned()));
    assert_eq!(history(9, "1111111", "2222222"), (Some(0), "no".to_owned()));
    let (code, said) = history(9, "HEAD~2", "2222222");
    assert!(
        code == Some(1) && said.contains("lacks the commit of") && said.contains("(2222222)"),
        "{said}"
    );
}

/// Runs a script in which `apt_install` is `apt-install.sh` with `./policy` as its policy. The
/// stand-in for apt cannot update, and runs `$DURING` as its installation.
fn with_apt(script: &str) -> (Option<i32>, String) {
    run(&format!(
        r#"sed "s#=/usr/sbin/policy-rc.d#=$PWD/policy#; s#/run/systemd/system#/nowhere#
            s/^main /boot_links() {{ :; }}; &/" "$0/scripts/lib/apt-install.sh" >apt-install.sh
        apt-get() {{ case $* in update*) return 100 ;; *--simulate*) ;; *) eval "$DURING" >&2 ;; esac; }}
        ask() {{ if "$@"; then echo allowed; else echo "denied $?"; fi >>answers; }}
        export -f apt-get ask
        apt_install() {{ EUID=0 bash apt-install.sh nftables; }}
        {{ {script}
        }} 2>log || cat log
        cat answers"#
    ))
}

#[test]
fn installation_survives_a_dead_source_and_starts_no_service() {
    let script = "DURING='ask ./policy nftables start' apt_install && ask test ! -e policy";
    assert_eq!(with_apt(script), (Some(0), "denied 101 allowed".to_owned()));
}

#[test]
fn policy_of_a_killed_installation_binds_no_other_and_is_removed_later() {
    let script = "DURING='kill -KILL $$' apt_install || true
        ask ./policy ssh restart; ask ./policy disabled '(restart)' 5
        DURING='ask ./policy nftables start' apt_install && ask test ! -e policy";
    assert_eq!(with_apt(script), (Some(0), "allowed denied 101 denied 101 allowed".to_owned()));
}

#[test]
fn policy_of_the_administrator_stays() {
    let script = "echo 'exit 104' >policy; DURING=: apt_install && ask sh policy";
    assert_eq!(with_apt(script), (Some(0), "denied 104".to_owned()));
}

#[test]
fn only_commands_in_namespaces_lose_the_proxy() {
    let script = r#". ./common.sh; export {http,https,all}_proxy=proxy {HTTP,HTTPS,ALL}_PROXY=proxy
        printf '#!/bin/sh\n[ "$5" = true ] || env | grep -c =proxy$ || true\n' >unshare
        chmod +x unshare; PATH=$PWD:$PATH
        in_namespaces curl | tail -n 1; in_namespaces curl >/dev/null; env | grep -c =proxy$"#;
    assert_eq!(run(script), (Some(0), "0 6".to_owned()));
}

#[test]
#[ignore = "needs cargo in PATH: scripts/test.sh runs it"]
fn target_directory_follows_the_settings_of_cargo() {
    let script = r#"unset CARGO_TARGET_DIR CARGO_BUILD_TARGET_DIR; . "$0/scripts/lib/owner.sh"
        mkdir .cargo src; touch src/lib.rs
        printf '[package]\nname = "a"\nedition = "2021"\n[workspace]\n' >Cargo.toml
        printf '[build]\ntarget-dir = "/all builds"\n' >.cargo/config.toml
        target_directory; CARGO_TARGET_DIR=/other target_directory"#;
    assert_eq!(run(script), (Some(0), "/all builds /other".to_owned()));
}

/// Returns the rest of each line of a text that begins with `key`, after its indentation.
fn values<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    text.lines().filter_map(|line| line.trim_start().strip_prefix(key)).collect()
}

#[test]
fn workflows_name_one_exact_version_of_rust() {
    let images = values(include_str!("../../.github/workflows/test.yml"), "image: rust:");
    assert_matches!(images[..], [image] if image.split('.').count() == 3);
    assert_eq!(values(include_str!("../../.github/workflows/weekly.yml"), "image: rust:"), images);
}

#[test]
fn job_with_the_signing_key_pins_its_actions_by_commit() {
    let actions = values(include_str!("../../.github/workflows/release.yml"), "- uses: ");
    assert!(!actions.is_empty());
    for action in actions {
        let commit = action.split(['@', ' ']).nth(1).unwrap();
        assert!(commit.len() == 40 && commit.bytes().all(|it| it.is_ascii_hexdigit()), "{action}");
    }
}

/// Runs `scripts/test.sh` with parts that only record their names, and with one lane at a time.
/// Returns those names.
fn parts(arguments: &str) -> Vec<String> {
    let (code, said) = run(&format!(
        r#"mkdir -p scripts/lib; cp "$0"/scripts/lib/*.sh scripts/lib
        sed '$d' "$0/scripts/test.sh" >scripts/test.sh
        echo 'check_prerequisites() {{
            programs() {{ :; }}; use_idle_cpu_only() {{ :; }}; together() {{ local it; for it; do ("$it"); done; }}
            run_part() {{ declare -F "part_${{1//-/_}}" && echo "$1" >>ran; }}
        }}; main "$@"' >>scripts/test.sh
        bash scripts/test.sh {arguments} >log || {{ cat log; exit 1; }}
        cat ran"#
    ));
    assert_eq!(code, Some(0), "{said}");
    said.split(' ').map(str::to_owned).collect()
}

#[test]
fn all_counts_notifications_early_and_leaves_five_parts_to_their_names() {
    let all = parts("--all");
    assert!(all.join(" ").contains(" timed migrations notifications "), "{all:?}");
    let mut omitted = parts("--part $(bash scripts/test.sh --list | cut -d ' ' -f 1)");
    omitted.retain(|part| !all.contains(part));
    assert_eq!(omitted, ["newer-timed", "fuzz-build", "fuzz", "publishing-build", "publishing"]);
}

#[test]
fn weekly_workflow_runs_the_long_tests() {
    let page =
        include_str!("../../.github/RELEASING.md").split("## The long tests").nth(1).unwrap();
    let commands = values(page.split("```").nth(1).unwrap(), "scripts/");
    assert!(commands.contains(&"test.sh --part publishing"), "{commands:?}");
    assert_eq!(values(include_str!("../../.github/workflows/weekly.yml"), "- scripts/"), commands);
}
