//! Checks what the modules of `src/` import: the privilege boundary, the layers, that the rules of
//! `doctor` do no I/O, and that there is no cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// What the privileged parent may use. None of it reads a key, or bytes from a peer or a client.
///
/// An entry that ends in `::` allows a whole module. Before you add one, check what its code reads.
const PARENT_MAY_USE: &str = "
    daemon::parent:: daemon::channel:: daemon::clock:: daemon::timer:: daemon::error:: daemon::{PREDECESSOR_TIMEOUT, Signals, block_on, join}
    deployment::Deployment daemon::debounce:: daemon::notifications:: daemon::orphaned_netns:: daemon::resolver::{LIMIT, Lookup} overlay:: health::status:: health::strict::StrictState health::warning::
    config::{model::Config, Environment, Errors, Host, Interface, Mtu, Netns, Peer, PeerEndpoint, Revoked, Rule, UsedAddress}
    config::{Document, interface_name, key_paths, load_for_all} config::Site config::netns:: config::strict::
    launcher::leave_opt_out::is_turned_off alertmanager::membership:: alertmanager::observe::sockets:: alertmanager::strict:: health::outages::log_file::{Heartbeat, RunState}
    container::engine::{Absent, find_process, has_ended, not_running}
    control::metrics::listen control::uapi::{BindError, SocketFile, listen_for}
    sys::{kill_on_parent_exit, readable} sys::file:: sys::inherit:: sys::namespace:: sys::netlink:: sys::notify:: sys::pidfd:: sys::sandbox::
    sys::tcp::{change_fwmark, listen, open} sys::tun::Tun sys::watchdog:: sys::udp::{Family, Paths, Udp} net::ip::is_single";

/// The parent owns sockets and the TUN, and passes them on unread.
const PARENT_MUST_NOT_NAME: &str =
    "Read accept incoming peek read_exact read_to_end recv_from recvmsg";

/// What the facts and the rules of `doctor` may use. None of it does I/O.
const JUDGE_MAY_USE: &str = "
    doctor::facts:: doctor::finding:: doctor::judge:: pages:: text::{duration, list, shell, wrap} health::
    deployment::{Advice, Deployment, Machine, platform::Platform} overlay::Users control::uapi::ClientError
    config::{DEFAULT_GOSSIP_PORT, Errors, Netns, Peer, model::Config, netns::{Selector, is_podman}}
    container::engine::Details
    alertmanager::launch_mode::LaunchMode::
    alertmanager::container::{AlertmanagerContainer, LAUNCHER, LAUNCHER_DIRECTORY, STATE_DIRECTORY, STOP_TIMEOUT}
    alertmanager::flags::{Flags, Migration, START_DELAY, parse_address, parse_duration} launcher::timers::
    readiness::live::advice::NextStep alertmanager::{memberlist::Alive, observe::{api::Labels, observed::stale}}";

/// The ways to do I/O with the standard library, or with one of the types above.
const JUDGE_MUST_NOT_NAME: &str = "fs io thread rustix libc Command Instant SystemTime TcpStream UdpSocket
    UnixStream File exists try_exists is_file is_dir metadata canonicalize read_link read_dir detect parse_in";

/// This checks names, not behaviour: it would pass if the parent read a key file with
/// `std::fs::read`.
#[test]
fn parent_names_only_allowed_items_and_no_receiving_call() {
    let modules = modules();
    let parent: Vec<_> =
        modules.iter().filter(|it| is_within(&it.path, "daemon::parent")).collect();
    assert!(parent.len() > 10, "only {} files found", parent.len());
    for module in parent {
        assert_eq!(breaches(module), [""; 0], "in {}", module.path);
    }
}

#[test]
fn doctor_judges_without_io() {
    let is_pure = |path: &str| is_within(path, "doctor::judge") || is_within(path, "doctor::facts");
    // The scene is the fixture of the rules' tests.
    let mut pure = modules();
    pure.retain(|module| is_pure(&module.path) && module.path != "doctor::judge::scene");
    assert!(pure.len() > 20, "only {} files found", pure.len());
    for module in &pure {
        assert_eq!(io_in(module), [""; 0], "in {}", module.path);
    }
}

/// A verdict gets plain values, and so needs none of the functions that gather them.
#[test]
fn verdicts_of_readiness_do_no_io() {
    let pure = "joined::decision joined::splits live::verdict next::verdict peer_flags rejoined \
        standing::verdict strays";
    let gatherers = "fs thread Instant SystemTime Observed Process in_its_netns of_observed of_peers \
        of_hidden of_process of_started on_overlay ping_members take_lists fetch_list fetch_states fetch_cluster";
    let modules = modules();
    for name in pure.split_whitespace() {
        let module = modules.iter().find(|it| it.path == format!("readiness::{name}")).expect(name);
        let is_named = |word: &&str| module.tokens.iter().any(|token| token == word);
        assert_eq!(gatherers.split_whitespace().find(is_named), None, "in {name}");
    }
}

/// The probes return data. Only the rules can build a check, because its type is private to them.
#[test]
fn doctor_observes_without_verdicts() {
    for module in modules().iter().filter(|module| is_within(&module.path, "doctor::observe")) {
        let verdicts = module.uses.iter().filter(|used| is_within(used, "doctor::finding"));
        assert_eq!(verdicts.collect::<Vec<_>>(), [""; 0], "in {}", module.path);
    }
}

#[test]
fn io_in_a_rule_is_found() {
    for code in [
        "fn f() { std::fs::read(path); }",
        "fn f() { Path::new(LAUNCHER).exists(); }",
        "use std::net::TcpStream;",
        "use crate::overlay; fn f() { overlay::has_firewall(name); }",
        "use crate::alertmanager::observe::discover::Process;",
        "use crate::deployment::platform::Platform; fn f() { Platform::detect(); }",
        "fn f() { super::super::observe::observe(facts); }",
    ] {
        assert_ne!(io_in(&Module::parse("doctor::judge::x".into(), code)), [""; 0], "{code}");
    }
}

#[test]
fn breach_of_the_privilege_boundary_is_found() {
    for (code, expected) in [
        ("use crate::config; fn f() { config::load(p, e); }", "config::load"),
        ("use crate::config::{self as c}; fn f() { c::parse(t, p, e); }", "config::parse"),
        ("use crate::{config::{model::Config, load}};", "config::load"),
        ("use crate::config::*;", "config::*"),
        ("fn f() { super::super::worker::run(); }", "daemon::worker::run"),
        ("#[cfg(test)] const A: u8 = 0; fn f(_: crate::tunnel::Device) {}", "tunnel::Device"),
        ("fn f() { self.control.accept(); }", "accept"),
        ("fn f() { tun.recv(&mut buffer); }", "recv"),
    ] {
        assert_eq!(
            breaches(&Module::parse("daemon::parent::x".into(), code)),
            [expected],
            "{code}"
        );
    }
}

/// The parent runs code of many modules, so none of those may reach the loader either.
///
/// The compiler hides the loader's private parts, but cannot keep a public function such as
/// `config::load` from a module.
#[test]
fn only_the_worker_and_the_commands_can_load_a_key() {
    for module in modules() {
        assert_eq!(key_access(&module), [""; 0], "in {}", module.path);
    }
}

/// `fastrand` is predictable, though no test of its output would show that.
#[test]
fn no_secret_comes_from_the_fast_generator() {
    let creating_secrets = "cli::commands::keys cli::commands::init cli::commands::init_site \
        daemon daemon::resolver::dns daemon::worker::handover tunnel::keys tunnel::sealed_box";
    let modules = modules();
    for path in creating_secrets.split(' ') {
        let module = modules.iter().find(|it| it.path == path).expect(path);
        assert!(!module.tokens.contains(&"fastrand".to_owned()), "in {path}");
    }
}

#[test]
fn access_to_the_key_loader_is_found() {
    for (path, code) in [
        ("config::parser", "fn f() { super::loader::load(p, e); }"),
        ("config::parser", "use super::read_key;"),
        ("config::parser", "use super::*;"),
        ("config::parser", "use crate::tunnel::PrivateKey;"),
        ("config", "pub use loader::load; impl Config { fn f() { load(p, e); } }"),
        ("config", "pub(crate) use loader::load as key_paths;"),
        ("config::loader", "impl Config { pub fn f() {} }"),
        ("overlay", "use crate::config as c; fn f() { c::parse(t, p, e); }"),
        ("overlay::x", "use super::*; fn f() { config::loader::parse(t, p, e); }"),
        ("daemon::parent::x", "use super::config::{load};"),
        ("daemon::clock", "fn f() { super::worker::run(e); }"),
    ] {
        assert_ne!(key_access(&Module::parse(path.into(), code)), [""; 0], "{path}: {code}");
    }
}

/// The map in lib.rs lists the top-level modules from the highest layer to the lowest.
#[test]
fn module_imports_only_those_below_it_in_the_map() {
    let lib = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/lib.rs")).unwrap();
    let items = lib.lines().filter(|line| line.starts_with("//! - "));
    let layers: Vec<_> =
        items.filter_map(|line| line.split_once("[`")?.1.split('`').next()).collect();
    let layer = |path: &str| {
        layers
            .iter()
            .position(|it| is_within(path, it))
            .unwrap_or_else(|| panic!("{path} is not in the map"))
    };
    for module in modules() {
        for used in &module.uses {
            assert!(layer(used) >= layer(&module.path), "{} uses {used}", module.path);
        }
    }
}

#[test]
fn map_names_existing_files() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let lib = fs::read_to_string(source.join("lib.rs")).unwrap();
    let lines = lib.lines().filter(|line| line.starts_with("//!") && !line.contains("```"));
    let quoted = lines.flat_map(|line| line.split('`').skip(1).step_by(2));
    let paths: Vec<_> = quoted.filter(|word| word.contains('/') || word.ends_with(".rs")).collect();
    assert!(!paths.is_empty());
    for path in &paths {
        assert!(source.join(path).exists(), "{path} does not exist");
    }
}

/// The compiler checks each row of the table, but cannot tell that nothing ever reports one.
#[test]
fn every_cause_has_a_detector() {
    let (_, rows) =
        include_str!("../../../src/health/cause/mod.rs").split_once("\ncauses! {").unwrap();
    let rows = rows.split_once("\n}\n").unwrap().0.split("\n    }");
    let causes: Vec<_> =
        rows.filter_map(|row| row.split_once(" = \"")?.0.split_whitespace().last()).collect();
    assert!(causes.len() > 30, "only {} rows found", causes.len());
    let all = modules();
    let aliases: Vec<_> = all.iter().flat_map(|module| aliases(&module.tokens)).collect();
    let modules: Vec<_> = all.iter().filter(|it| !is_within(&it.path, "health::cause")).collect();
    let is_detected = |cause: &str| {
        let others = aliases.iter().filter(|(of, _)| *of == cause).map(|(_, name)| tokenize(name));
        let mut names = others.chain([tokenize(&format!("Cause::{cause}"))]);
        names.any(|name| modules.iter().any(|module| produces(&module.tokens, &name)))
    };
    let undetected: Vec<_> = causes.into_iter().filter(|cause| !is_detected(cause)).collect();
    assert_eq!(undetected, [""; 0], "no code reports these causes");
}

#[test]
fn mention_of_a_cause_is_no_detector() {
    let produces = |code| produces(&tokenize(code), &tokenize("Cause::A"));
    for code in [
        "Check::failed(Cause::A, context)",
        "match port { Closed => (true, Some(Cause::A)), Open => Cause::B }",
        "let cause = Cause::A;",
    ] {
        assert!(produces(code), "{code}");
    }
    for code in [
        "Check::failed(Cause::AB, context)",
        "if it.cause == Some(Cause::A) {}",
        "if Cause::A != cause {}",
        "match it { Cause::A | Cause::B => 1 }",
        "match it { (Some(Cause::A), _) if is_up => 1 }",
        "if let Cause::A = cause {}",
        "matches!(cause, None | Some(Cause::A))",
        "for cause in [Cause::B, Cause::A] {}",
        "[Cause::A, Cause::B].contains(&cause)",
        "Cause::A.message(context)",
        "use crate::health::cause::Cause::A;",
    ] {
        assert!(!produces(code), "{code}");
    }
}

/// A module counts together with its children, which may use what it defines.
#[test]
fn sibling_modules_do_not_import_each_other_in_a_cycle() {
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for module in modules() {
        for used in &module.uses {
            let (from, to): (Vec<_>, Vec<_>) =
                (module.path.split("::").collect(), used.split("::").collect());
            if let Some(fork) = from.iter().zip(&to).position(|(a, b)| a != b) {
                imports.entry(from[..=fork].join("::")).or_default().insert(to[..=fork].join("::"));
            }
        }
    }
    assert!(imports.len() > 50, "only {} modules found", imports.len());
    // Only cycles survive the removal of all sources and sinks.
    loop {
        let before = imports.clone();
        imports.values_mut().for_each(|used| used.retain(|it| before.contains_key(it)));
        imports
            .retain(|it, used| !used.is_empty() && before.values().any(|used| used.contains(it)));
        if imports == before {
            break;
        }
    }
    assert!(imports.is_empty(), "{imports:#?}");
}

/// Returns what a module of the parent uses although it must not.
fn breaches(module: &Module) -> Vec<String> {
    let mut found = outside_of(module, PARENT_MAY_USE, PARENT_MUST_NOT_NAME);
    // Signals have a `recv` too, without arguments.
    let receives = module.tokens.windows(3).filter(|call| call[0] == "recv" && call[2] != ")");
    found.extend(receives.map(|call| call[0].clone()));
    found
}

/// Returns the names by which a pure module of `doctor` could do I/O.
fn io_in(module: &Module) -> Vec<String> {
    outside_of(module, JUDGE_MAY_USE, JUDGE_MUST_NOT_NAME)
}

/// Returns the paths that a module uses although `may_use` lacks them, and its `forbidden` words.
fn outside_of(module: &Module, may_use: &str, forbidden: &str) -> Vec<String> {
    let tokens = tokenize(&may_use.replace(":: ", "::* ").replace("::\n", "::*\n"));
    let mut allowed = Vec::new();
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        rest = use_tree(rest, "", &mut allowed);
    }
    let is_allowed = |used: &str| {
        // Naming a module uses nothing of it yet.
        allowed
            .iter()
            .any(|(path, _)| is_within(used, path.trim_end_matches("::*")) || is_within(path, used))
    };
    let paths = module.uses.iter().filter(|used| !is_allowed(used));
    let words = module
        .tokens
        .iter()
        .filter(|token| forbidden.split_whitespace().any(|word| word == *token));
    paths.chain(words).cloned().collect()
}

/// Returns the names by which a module could load a key although it must not.
fn key_access(module: &Module) -> Vec<String> {
    let is_among = |modules: &[&str]| modules.iter().any(|it| is_within(&module.path, it));
    if is_among(&["config::loader"]) {
        // A method can be called without naming its module.
        return module.tokens.iter().filter(|it| *it == "impl").cloned().collect();
    } else if is_among(&["cli", "daemon::worker"]) {
        return Vec::new();
    }
    let functions = include_str!("../../../src/config/loader.rs").lines();
    let functions = functions.filter(|line| line.starts_with("pub"));
    let functions = functions.filter_map(|line| line.split_once("fn ")?.1.split(['(', '<']).next());
    let names: Vec<_> = functions.chain(["loader"]).collect();
    if module.path == "config" {
        // It may re-export them under their own names.
        let statements = module.tokens.split(|token| token == ";").map(|it| it.join(" "));
        let is_export = |statement: &str| {
            let rest = statement.trim_start_matches("pub ").trim_start_matches("( crate ) ");
            rest == "mod loader" || rest.starts_with("use loader ::") && !rest.contains(" as ")
        };
        let has_name = |statement: &str| statement.split(' ').any(|word| names.contains(&word));
        return statements.filter(|it| has_name(it) && !is_export(it)).collect();
    }
    let mut forbidden: Vec<_> = names.iter().map(|name| format!("::config::{name}::")).collect();
    forbidden.push("::config::*::".into());
    if !is_among(&["daemon::bare"]) {
        forbidden.extend(["::daemon::worker::", "::daemon::run_worker::"].map(String::from));
    }
    if !is_among(&["tunnel", "config::model", "control::uapi", "daemon::bare"]) {
        forbidden.extend(["::tunnel::PrivateKey::", "::tunnel::PresharedKey::"].map(String::from));
    }
    // A glob import can bring a module into scope, so paths also count as they are written.
    let written = module.tokens.windows(3).filter(|it| it[1] == "::").map(<[_]>::concat);
    let paths = module.uses.iter().cloned().chain(written);
    paths.filter(|path| forbidden.iter().any(|it| format!("::{path}::").contains(it))).collect()
}

/// Returns causes with their other names: a variant of `Trouble`, or a constant with the label.
fn aliases(tokens: &[String]) -> Vec<(&str, String)> {
    let words: Vec<_> = tokens.iter().map(String::as_str).collect();
    let aliases = (0..words.len()).filter_map(|start| match words[start..] {
        ["Trouble", "::", name, "(", "_", ")", "=", ">", "(", "Cause", "::", cause, ..]
        | ["Trouble", "::", name, "=", ">", "(", "Cause", "::", cause, ..] => {
            Some((cause, format!("Trouble::{name}")))
        }
        ["const", name, ":", "&", "str", "=", "Cause", "::", cause, ".", "label", "(", ")", ..] => {
            Some((cause, name.to_owned()))
        }
        _ => None,
    });
    aliases.collect()
}

/// Returns true if code uses a name as a value that it passes on. Importing, comparing, matching
/// and wording do not count.
fn produces(tokens: &[String], name: &[String]) -> bool {
    let is_value = |start: usize| {
        let (mut start, mut end) = (start, start + name.len());
        loop {
            let (before, after) = (&tokens[..start], &tokens[end..]);
            let follows = |text| before.ends_with(&tokenize(text));
            let precedes = |text| after.starts_with(&tokenize(text));
            if ["==", "!=", "::", "const"].into_iter().any(follows)
                || ["=", "!=", "|", "if"].into_iter().any(precedes)
                || precedes(".") && !precedes(".into")
            {
                return false;
            }
            let Some((open, close)) = enclosing(tokens, start, end) else { return true };
            let opens = |text| tokens[..=open].ends_with(&tokenize(text));
            if ["matches!(", "contains(", "::{", "in ["].into_iter().any(opens) {
                return false;
            }
            let is_call =
                tokens[..open].last().is_some_and(|it| it.starts_with(char::is_alphabetic));
            // An option, a tuple or an array is a pattern or a value as a whole.
            (start, end) = match &*tokens[open] {
                "(" if opens("Some(") => (open - 1, close + 1),
                "(" | "[" if !is_call => (open, close + 1),
                _ => return true,
            };
        }
    };
    let mut starts = (0..tokens.len()).filter(|start| tokens[*start] == name[0]);
    starts.any(|start| tokens[start..].starts_with(name) && is_value(start))
}

/// Returns the positions of the innermost brackets around a range of tokens.
fn enclosing(tokens: &[String], start: usize, end: usize) -> Option<(usize, usize)> {
    let unmatched = |positions: Vec<usize>, wanted: &str, other: &str| {
        let mut depth = 0;
        positions.into_iter().find(|at| {
            depth +=
                i32::from(other.contains(&tokens[*at])) - i32::from(wanted.contains(&tokens[*at]));
            depth < 0
        })
    };
    unmatched((0..start).rev().collect(), "([{", ")]}").zip(unmatched(
        (end..tokens.len()).collect(),
        ")]}",
        "([{",
    ))
}

fn is_within(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// One source file, without its comments and tests.
struct Module {
    path: String,
    tokens: Vec<String>,
    /// The paths within the crate that it names, from the crate's root.
    uses: BTreeSet<String>,
}

impl Module {
    fn parse(path: String, text: &str) -> Self {
        let code = text.split("mod tests {").next().unwrap();
        let lines: Vec<_> =
            code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let tokens = tokenize(&lines.join("\n"));
        let (mut names, mut uses) = (BTreeMap::new(), BTreeSet::new());
        names.insert("crate".to_owned(), String::new());
        names.insert("super".to_owned(), format!("{path}::super"));
        let mut rest = &tokens[..];
        while let [first, second, ..] = rest {
            let mut found = Vec::new();
            let is_import = first == "use";
            rest = match (is_import, second == "::") {
                (true, _) => use_tree(&rest[1..], "", &mut found),
                (_, true) => use_tree(rest, "", &mut found),
                _ => &rest[1..],
            };
            for (written, name) in found {
                let (head, tail) = written.split_once("::").unwrap_or((&written, ""));
                let Some(base) = names.get(head) else { continue };
                let full = normalize(&format!("{base}::{tail}"));
                if is_import {
                    names.insert(name, full.clone());
                }
                uses.insert(full);
            }
        }
        Self { path, tokens, uses }
    }
}

fn modules() -> Vec<Module> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (mut pending, mut modules) = (vec![root.clone()], Vec::new());
    while let Some(file) = pending.pop() {
        if file.is_dir() {
            pending.extend(fs::read_dir(file).unwrap().map(|entry| entry.unwrap().path()));
        } else if let Some(name) =
            file.strip_prefix(&root).unwrap().to_str().unwrap().strip_suffix(".rs")
            && !["internals", "lib", "main"].contains(&name)
            && !name.ends_with("/tests")
        {
            let path = name.trim_end_matches("/mod").replace('/', "::");
            modules.push(Module::parse(path, &fs::read_to_string(&file).unwrap()));
        }
    }
    modules
}

/// Splits code into words, `::` and single characters.
fn tokenize(code: &str) -> Vec<String> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (mut tokens, mut rest) = (Vec::new(), code.trim());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            _ if rest.starts_with("::") => 2,
            _ => first.len_utf8(),
        };
        tokens.push(rest[..length].to_owned());
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Expands a path or an import such as `a::{b, c as d}` into paths and their local names. Returns
/// the tokens after it.
fn use_tree<'a>(
    tokens: &'a [String],
    prefix: &str,
    found: &mut Vec<(String, String)>,
) -> &'a [String] {
    let [word, rest @ ..] = tokens else { return tokens };
    let path = [prefix, if word == "self" { "" } else { word }].join("::");
    let path = path.trim_matches(':');
    match rest {
        _ if word == "{" => {
            let mut rest = rest;
            while rest.first().is_some_and(|it| it != "}") {
                rest = if rest[0] == "," { &rest[1..] } else { use_tree(rest, prefix, found) };
            }
            rest.get(1..).unwrap_or_default()
        }
        [next, rest @ ..] if next == "::" => use_tree(rest, path, found),
        [next, name, rest @ ..] if next == "as" => {
            found.push((path.to_owned(), name.clone()));
            rest
        }
        _ => {
            found.push((path.to_owned(), path.rsplit("::").next().unwrap().to_owned()));
            rest
        }
    }
}

/// Resolves each `super` in a path.
fn normalize(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split("::").filter(|part| !part.is_empty()) {
        match part {
            "super" => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("::")
}
