use super::*;
use proptest::prelude::*;
use serde_json::json;

pub(crate) fn value() -> Value {
    json!({
        "ID": "task-7",
        "Name": "web",
        "Labels": "a=1,com.example.b=two",
        "State": { "Running": true, "Status": "running", "ExitCode": 0, "Health": null },
        "Config": { "Cmd": ["sh", "-c", "x"], "Labels": { "com.example.a": "one" }, "Env": null },
        "Args": ["a", "b", "c"],
        "Empty": { "Map": {}, "List": [], "Text": "" },
        "IPAM": { "Config": [{ "Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1" }] },
        "NetworkSettings": {
            "Ports": { "80/tcp": [{ "HostIp": "", "HostPort": "8080" }, { "HostIp": "::", "HostPort": "8081" }] },
            "Networks": { "red": { "IPAddress": "10.0.2.2" }, "blue": { "IPAddress": "10.0.1.2" } },
        },
    })
}

fn render(template: &str) -> Result<String, String> {
    Template::parse(template).and_then(|t| t.render(&value()))
}

fn all_say(table: &[(&str, &str)]) {
    for (template, text) in table {
        assert_eq!(render(template).as_deref(), Ok(*text), "{template}");
    }
}

#[test]
fn templates_that_docker_users_write_work() {
    all_say(&[
        ("{{.Name}}", "web"),
        ("{{ .Name }}: {{.State.Running}}", "web: true"),
        ("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "10.0.1.210.0.2.2"),
        (r#"{{(index (index .NetworkSettings.Ports "80/tcp") 0).HostPort}}"#, "8080"),
        ("{{range $k, $v := .NetworkSettings.Networks}}{{$k}}={{$v.IPAddress}} {{end}}", "blue=10.0.1.2 red=10.0.2.2 "),
        (
            r#"{{range $p, $conf := .NetworkSettings.Ports}} {{$p}} -> {{(index $conf 0).HostPort}} {{end}}"#,
            " 80/tcp -> 8080 ",
        ),
        ("{{if .State.Running}}up{{else}}down{{end}}", "up"),
        ("{{.Name | upper}}", "WEB"),
        (r#"{{printf "%-10s|%d" .Name 3}}"#, "web       |3"),
        ("{{json .Config.Cmd}}", r#"["sh","-c","x"]"#),
        ("{{(index .IPAM.Config 0).Subnet}}", "10.0.1.0/24"),
        ("{{range .IPAM.Config}}{{.Subnet}}{{end}}", "10.0.1.0/24"),
        (r#"{{index .Config.Labels "com.example.a"}}"#, "one"),
        (r#"{{.Label "com.example.b"}}{{.Label "no"}}"#, "two"),
        (r#"{{join .Args ", "}}"#, "a, b, c"),
        (r"{{.Name}}\t{{.Name}}\n", "web\tweb\n"),
        ("{{with .State}}{{.Status}} {{$.Name}}{{end}}", "running web"),
        (r#"{{range $i, $a := .Args}}{{if $i}}, {{end}}{{$a}}{{end}}"#, "a, b, c"),
        (r#"{{len .Args}} {{title "in capitals"}} {{split "a:b" ":"}}"#, "3 In Capitals [a b]"),
        ("{{.Config.Cmd}} {{.Config.Labels}} {{.Config.Env}}", "[sh -c x] map[com.example.a:one] <no value>"),
        ("{{println .Name}}{{print 1 2 .Name 3}}", "web\n1 2web3"),
        (r#"{{if eq .State.Status "created" "running"}}{{slice .ID 0 4}}{{end}}"#, "task"),
        ("{{/* nothing */}}{{- /* nothing */ -}} {{.Name}}", "web"),
    ]);
}

#[test]
fn blocks_spaces_variables_and_truth_work_as_in_go() {
    all_say(&[
        ("a {{- .Name -}} b", "awebb"),
        ("a\n  {{- if true }} x {{ end -}}\n b", "a x b"),
        ("{{-3}} {{- 3 -}} {{3}}", "-333"),
        ("{{range .Empty.List}}x{{else}}none{{end}}{{range .Config.Env}}x{{end}}", "none"),
        ("{{with .Empty.Text}}x{{else with .Name}}{{.}}{{end}}", "web"),
        (r#"{{if eq .Name "db"}}1{{else if eq .Name "web"}}2{{else}}3{{end}}"#, "2"),
        (
            r#"{{if .Empty.Text}}{{else}}{{if .Empty.Map}}{{else}}{{if .State.ExitCode}}{{else}}no{{end}}{{end}}{{end}}"#,
            "no",
        ),
        ("{{$x := .Name}}{{if true}}{{$x := 1}}{{$x}}{{end}}{{$x}}", "1web"),
        ("{{$n := 0}}{{range $i, $_ := .Args}}{{$n = $i}}{{end}}{{$n}}", "2"),
        ("{{range $a := .Args}}{{$a}}{{$.Name}}{{end}}", "awebbwebcweb"),
        // `and` and `or` stop at the first argument that decides.
        ("{{and .State.Health .State.Health.Status}} {{or .Name .Nmae}} {{not .Empty.List}}", "<no value> web true"),
        ("{{lt 1 2}} {{le 2 2}} {{gt 1 2}} {{ge 3 2}} {{ne 1 2}} {{lt `a` `b`}}", "true true false true true true"),
        (r#"{{"}}"}}{{`"\n`}}{{"\"\u00e9\x41\t"}}"#, "}}\"\\n\"\u{e9}A\t"),
        // A missing key gives the zero value of what the map holds.
        (r#"[{{index .Config.Labels "no"}}] {{index .NetworkSettings.Ports "81/tcp"}}"#, "[] []"),
        ("{{truncate .ID 3}}|{{pad .Name 1 2}}|{{slice .Args 1}}", "tas| web  |[b c]"),
        (
            r#"{{printf "%05d|%+d|%5.2s|%q|%t|%v|%%|%-4v|" 42 7 "abc" "x\n" true .Args 1}}"#,
            "00042|+7|   ab|\"x\\n\"|true|[a b c]|%|1   |",
        ),
        (r#"{{.Name | printf "%s-%s" "a" | upper | json}}"#, r#""A-WEB""#),
    ]);
}

#[test]
fn a_tables_header_is_dockers() {
    let header = |text: &str| Template::parse(text).map(|t| (t.is_table, t.header("NETWORK ID")));
    let is = |text: &str| Ok((true, text.to_owned()));
    assert_eq!(header(r"table {{.ID}}\t{{.Name | upper}}\t{{json .CreatedAt}}"), is("NETWORK ID\tNAME\tCREATED AT"));
    assert_eq!(header(r"table {{.State.Running}} {{.IPv6}} {{.exit_code}}"), is("RUNNING IPV6 EXIT CODE"));
    assert_eq!(header(r"table {{.RunningFor}}\t{{if .Name}}{{.Status}}{{end}}"), is("CREATED\tSTATUS"));
    assert_eq!(header("{{.Name}}"), Ok((false, "NAME".to_owned())));
}

#[test]
fn errors_say_what_is_wrong() {
    for (template, part) in [
        ("{{.Nmae}}", "there is no field Nmae: there are Args, Config"),
        ("{{.State.Nmae}}", "there are ExitCode, Health, Running, Status"),
        ("{{.State.Health.Status}}", "no field Status: its parent has no value"),
        ("{{.Args.X}}", "a list has no fields"),
        ("{{.Name.X}}", "a text has no fields"),
        ("{{.Name", "has no end"),
        ("{{\"a}}", "has no end"),
        ("{{/* a }}", "has no end"),
        ("{{/* a */ .Name}}", "a comment needs its own braces"),
        ("{{frob .Name}}", "frob is not known: there are if, range, with, and"),
        ("{{range .Args}}", "the {{end}} of {{range}} is missing"),
        ("{{if .A}}{{else}}", "the {{end}} of {{if}} is missing"),
        ("{{if .A}}{{else}}{{else}}{{end}}", "{{if}} has two {{else}}"),
        ("{{end}}", "{{end}} without"),
        ("{{else}}", "{{else}} without"),
        ("{{}}", "empty"),
        ("{{if}}{{end}}", "missing"),
        ("{{.Name |}}", "missing"),
        ("{{(.Name}}", ") is missing"),
        ("{{.Name)}}", ") without ("),
        ("{{$x}}", "there is no variable $x"),
        ("{{$x = 1}}", "there is no variable $x"),
        ("{{.Name | .ID}}", "takes no arguments"),
        ("{{json len .Name}}", "parentheses"),
        ("{{index .Args 3}}", "index: there is no element 3: there are 3"),
        ("{{index .Args -1}}", "not a position"),
        ("{{slice .Name 2 1}}", "slice: the positions are out of range"),
        ("{{eq .Name 1}}", "types differ"),
        ("{{lt .Name 1}}", "cannot order"),
        ("{{join .Name 1}}", "join: it does not take (a text, a number), but a list"),
        ("{{range .Name}}{{end}}", "range needs a list or a map"),
        (r#"{{printf "%d" .Name}}"#, "%d is for a whole number"),
        (r#"{{printf "%s"}}"#, "no value for %s"),
        (r#"{{printf "a" 1}}"#, "the last 1"),
        (r#"{{printf "%99999s" 1}}"#, "more than the limit"),
        ("{{pad .Name 99999999 0}}", "99999999 spaces"),
        ("{{99999999999999999999}}", "not a whole number"),
        ("{{1.5}}", "not a whole number"),
        (r#"{{"\q"}}"#, "no escape sequence"),
        ("{{'a'}}", "is not understood"),
    ] {
        let said = render(template).expect_err(template);
        assert!(said.contains(part), "{template}: {said}");
    }
}

#[test]
fn deep_nesting_is_refused_without_a_stack_overflow() {
    let deep = 100_000;
    for (template, part) in [
        (format!("{{{{{}1{}}}}}", "(".repeat(deep), ")".repeat(deep)), "parentheses"),
        ("{{if 1}}".repeat(deep), "blocks"),
        (format!("{{{{if 0}}}}{}", "{{else if 0}}".repeat(deep)), "blocks"),
        (format!("{{{{{}}}}}", ".A".repeat(deep)), "there is no field A"),
    ] {
        assert!(render(&template).expect_err("too deep").contains(part));
    }
    assert_eq!(render(&format!("{{{{{}1{}}}}}", "(".repeat(90), ")".repeat(90))).as_deref(), Ok("1"));
    assert_eq!(render(&format!("{{{{1{}}}}}", "|print".repeat(deep))).as_deref(), Ok("1"));
}

/// Parts of templates, for random texts.
const SCRAPS: &[&str] = &[
    "{{",
    "}}",
    "{{-",
    "-}}",
    " ",
    "\n",
    ".",
    ".Name",
    ".State",
    ".Args",
    ".Config.Cmd",
    "$",
    "$x",
    ":=",
    "=",
    ",",
    "|",
    "(",
    ")",
    "if",
    "else",
    "end",
    "range",
    "with",
    "{{end}}",
    "{{else}}",
    "{{if .Name}}",
    "{{range .Args}}",
    "index",
    "slice",
    "printf",
    "\"%s\"",
    "\"%-3.9d\"",
    "print",
    "json",
    "len",
    "and",
    "or",
    "not",
    "eq",
    "lt",
    "pad",
    "truncate",
    "split",
    "join",
    "title",
    "0",
    "1",
    "-1",
    "99",
    "\"é\"",
    "`",
    "\"",
    "\\",
    "/*",
    "*/",
    "é",
    "%",
    "nil",
    "true",
    "table ",
];

proptest! {
    #[test]
    fn no_text_panics(text in ".{0,60}") {
        let _ = render(&text);
        let _ = render(&format!("{{{{{text}}}}}"));
        let _ = render(&format!("{{{{printf {text:?} .Name 1}}}}"));
    }

    #[test]
    fn no_combination_of_parts_panics(
        scraps in prop::collection::vec(prop::sample::select(SCRAPS), 0..24),
        between in prop::sample::select(vec!["", " "]),
    ) {
        let text = scraps.join(between);
        for text in [text.clone(), format!("{{{{{text}}}}}")] {
            if let Ok(template) = Template::parse(&text) {
                template.header("ID");
                let _ = template.render(&value());
            }
        }
    }

    #[test]
    fn text_without_braces_is_unchanged(text in "[^{\\\\]{0,40}") {
        prop_assume!(!text.starts_with("table "));
        prop_assert_eq!(render(&text), Ok(text));
    }
}

#[test]
fn no_error_shows_a_secret() {
    let values = serde_json::json!({ "secret": { "pw": "hunter2" } });
    for usage in [
        "(S).password",
        "range S}}{{end",
        "index S 1",
        "index $ (split S \"\")",
        "eq S 1",
        "lt S 1",
        "join S 1",
        "truncate 1 S",
        "pad 1 S 1",
        "printf \"%d\" S",
        "printf S 1",
        "secret S",
        "len S S",
        "slice \"a\" S",
    ] {
        let template = format!("{{{{{}}}}}", usage.replace('S', r#"(secret "pw")"#));
        let error = crate::Template::parse(&template).unwrap().render(&values).unwrap_err();
        assert!(!error.contains("hunter") && !error.contains("\"h\""), "{template}: {error}");
    }
}

#[test]
fn a_short_template_cannot_take_much_memory_or_time() {
    let ten = r#"(split "0123456789" "")"#;
    let doubled = |times| format!(r#"{{{{$a := "x"}}}}{}"#, r#"{{$a = printf "%s%s" $a $a}}"#.repeat(times));
    for (template, limit) in [
        (doubled(40), "16 MiB"),
        (doubled(22) + r#"{{split $a ""}}"#, "16 MiB"),
        (doubled(15) + r#"{{join (split $a "") $a}}"#, "16 MiB"),
        (doubled(20) + &"{{$a}}".repeat(17), "16 MiB"),
        (doubled(20) + &"{{$b := $a}}".repeat(300), "262144 KiB"),
        (format!("{{{{range {ten}}}}}").repeat(9) + &"{{end}}".repeat(9), "steps"),
    ] {
        let error = render(&template).unwrap_err();
        assert!(error.contains(limit), "{error}");
    }
}
