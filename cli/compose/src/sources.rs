//! Merges several files into one tree: `-c`, `include` and `extends`.

use std::{collections::BTreeMap, io, rc::Rc};

use crate::{
    Diagnostic, Dialect, Position, ReadFile, Source, Surroundings,
    canonical::{Canonical, Directory, places_of_pwd},
    check::check,
    diagnostic::{Report, error},
    dotenv::{self, Format},
    interpolate::{Variables, interpolate},
    keys,
    limits::{Budget, MAX_DEPTH, MAX_FILE_BYTES},
    merge::{merge, settle},
    parse,
    tree::{Map, Node, Value},
};

/// How many services an error suggests.
const MAX_SHOWN_NAMES: usize = 20;

pub(crate) struct Loader<'a> {
    read: &'a ReadFile<'a>,
    around: &'a Surroundings,
    interpolated: bool,
    pub(crate) variables: Variables,
    /// The files of `env_file` and `label_file` that have been read, each as a map.
    pub(crate) variable_files: BTreeMap<(String, Format), Node>,
    pub(crate) budget: Budget,
    pub(crate) report: Report,
}

/// The directory and the variables against which a file is resolved.
struct Scope {
    directory: Directory,
    variables: Rc<Variables>,
}

/// The services of the files that one document extends, by path. Each file is read once.
type Bases = BTreeMap<String, Rc<Map>>;

impl<'a> Loader<'a> {
    pub(crate) fn new(around: &'a Surroundings, read: &'a ReadFile<'a>, interpolated: bool) -> Self {
        let (budget, report) = (Budget::default(), Report::default());
        let variables = around.environment.clone();
        let mut loader =
            Self { read, around, interpolated, variables, variable_files: BTreeMap::new(), budget, report };
        let env_files = loader.admitted(&around.env_files);
        loader.variables = loader.with_files(around.environment.clone(), env_files);
        loader
    }

    pub(crate) fn is_up(&self) -> bool {
        self.around.dialect != Dialect::Swarm
    }

    /// Counts files that the caller has read against the size limits. Returns an empty list if a limit is exceeded.
    fn admitted<'f>(&mut self, files: &'f [Source]) -> &'f [Source] {
        for file in files {
            let start = Position { file: file.name.as_str().into(), line: 1, column: 1 };
            if let Err(excess) = self.budget.file(file.text.len(), &start) {
                self.report.add(excess);
                return &[];
            }
        }
        files
    }

    /// Adds the variables of the files to `variables`, without overriding any. Among the files, a later one wins.
    fn with_files(&mut self, variables: Variables, files: &[Source]) -> Variables {
        let mut added = BTreeMap::new();
        for file in files {
            let entries = dotenv::entries(file, Format::Compose, &variables, &mut self.budget, &mut self.report);
            added.extend(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))));
        }
        added.extend(variables);
        added
    }

    /// The files of `-c` as one tree in canonical form.
    pub(crate) fn merged(&mut self, files: &[Source]) -> Node {
        let start = Position { file: files.first().map_or("", |file| &file.name).into(), line: 1, column: 1 };
        let directory = Directory::of(self.around);
        let scope = Scope { directory, variables: Rc::new(self.variables.clone()) };
        let (files, mut open) = (self.admitted(files), Vec::new());
        let mut tree = self.files(files, &scope, &mut open).unwrap_or_else(|| Node::new(Value::Null, &start));
        settle(&mut tree);
        tree.keys();
        if tree.get("services").is_none() && !self.report.has_errors() {
            self.report.error(&start, "there are no services", "expected `services:` with at least one of them");
        }
        tree
    }

    /// Merges `files` into one tree. `open` is the chain of including files, which is used to detect a cycle.
    fn files(&mut self, files: &[Source], scope: &Scope, open: &mut Vec<String>) -> Option<Node> {
        let mut merged: Option<Node> = None;
        for file in files {
            for mut document in self.documents(file, scope) {
                self.extend_services(&mut document, scope);
                let document = self.include(document, scope, open);
                merged = Some(match merged {
                    Some(earlier) => merge(Some(keys::root()), earlier, document),
                    None => document,
                });
            }
        }
        merged
    }

    /// The documents of one file in canonical form.
    fn documents(&mut self, file: &Source, scope: &Scope) -> Vec<Node> {
        let documents = match parse::documents(file, &mut self.budget) {
            Ok(documents) => documents,
            Err(wrong) => {
                self.report.add(wrong);
                return Vec::new();
            }
        };
        let mut out = Vec::new();
        for mut node in documents {
            let from_pwd = &places_of_pwd(&node);
            if self.interpolated {
                interpolate(&mut node, &scope.variables, &mut self.budget, &mut self.report);
            }
            let (directory, interpolated) = (&scope.directory, self.interpolated);
            let (is_up, budget, report) = (self.is_up(), &mut self.budget, &mut self.report);
            let mut canonical = Canonical { directory, interpolated, is_up, from_pwd, budget, report };
            out.push(canonical.node(keys::root(), "the file", node));
        }
        out
    }

    /// Replaces each service that extends another one.
    fn extend_services(&mut self, document: &mut Node, scope: &Scope) {
        let Some(services) = document.get("services").and_then(Node::as_map) else { return };
        if !services.values().any(|service| service.get("extends").is_some()) {
            return;
        }
        let (services, mut bases) = (services.clone(), Bases::new());
        for (name, service) in document.slot("services").keys() {
            match self.extended(name, service.clone(), &services, scope, &mut bases, &mut Vec::new()) {
                Ok(extended) => *service = extended,
                Err(wrong) => {
                    self.report.add(wrong);
                    service.take("extends");
                }
            }
        }
    }

    /// Merges the service into the one that it extends. `chain` lists the `extends` that led here.
    fn extended(
        &mut self,
        name: &str,
        mut service: Node,
        services: &Map,
        scope: &Scope,
        bases: &mut Bases,
        chain: &mut Vec<Position>,
    ) -> Result<Node, Diagnostic> {
        let Some(mut extends) = service.take("extends") else { return Ok(service) };
        let rule = keys::root().below("services").and_then(|rule| rule.below(name));
        if let Some(rule) = rule.and_then(|rule| rule.below("extends")) {
            check(rule, &mut extends, &mut self.report);
        }
        let text = |key| extends.get(key).and_then(Node::as_text).map(str::to_owned);
        let Some(base) = text("service") else {
            return Err(error(&extends.at, "`extends` names no service", "expected `extends: {service: NAME}`"));
        };
        if chain.contains(&extends.at) {
            return Err(error(&extends.at, format!("the service {name} extends itself"), "remove one `extends`"));
        }
        if chain.len() == MAX_DEPTH {
            let advice = format!("at most {MAX_DEPTH} levels are read");
            return Err(error(&chain[0], "this chain of `extends` is too deep", advice));
        }
        chain.push(extends.at.clone());
        let other = match text("file") {
            None => None,
            Some(path) => {
                let scope =
                    Scope { directory: self.directory_of(&path, scope), variables: Rc::clone(&scope.variables) };
                Some((self.services_of(&path, &extends.at, &scope, bases)?, scope))
            }
        };
        let (services, scope) = other.as_ref().map_or((services, scope), |(services, scope)| (services, scope));
        let Some(found) = services.get(&base) else {
            let names: Vec<&str> = services.keys().take(MAX_SHOWN_NAMES).map(String::as_str).collect();
            let more = if services.len() > names.len() { ", …" } else { "" };
            let advice = format!("expected one of {}{more}", names.join(", "));
            return Err(error(&extends.at, format!("there is no service {base} to extend"), advice));
        };
        let found = self.budget.copy(found, &extends.at)?;
        Ok(merge(rule, self.extended(&base, found, services, scope, bases, chain)?, service))
    }

    /// The services of the file that the `extends` at `at` names.
    fn services_of(
        &mut self,
        path: &str,
        at: &Position,
        scope: &Scope,
        bases: &mut Bases,
    ) -> Result<Rc<Map>, Diagnostic> {
        if let Some(services) = bases.get(path) {
            return Ok(Rc::clone(services));
        }
        let file = self.source(path, at)?;
        let document = self.documents(&file, scope).into_iter().next();
        // If the file exceeded the budget, report that, and not that its services are missing.
        self.budget.check()?;
        let services = document.and_then(|mut document| document.take("services"));
        let services = Rc::new(services.map(|mut services| std::mem::take(services.keys())).unwrap_or_default());
        bases.insert(path.to_owned(), Rc::clone(&services));
        Ok(services)
    }

    /// Merges the included files into a document, whose own values take precedence.
    fn include(&mut self, mut document: Node, scope: &Scope, open: &mut Vec<String>) -> Node {
        let Some(mut list) = document.take("include") else { return document };
        if let Some(rule) = keys::root().below("include") {
            check(rule, &mut list, &mut self.report);
        }
        for entry in std::mem::take(list.items()) {
            match self.included(&entry, scope, open) {
                Ok(Some(mut included)) => {
                    included.keys().retain(|key, _| key != "name" && key != "version");
                    document = merge(Some(keys::root()), included, document);
                }
                Ok(None) => {}
                Err(wrong) => self.report.add(wrong),
            }
        }
        document
    }

    fn included(&mut self, entry: &Node, scope: &Scope, open: &mut Vec<String>) -> Result<Option<Node>, Diagnostic> {
        let paths = texts(entry, "path");
        let Some(first) = paths.first() else {
            return Err(error(&entry.at, "`include` names no file", "expected `include: [FILE]`"));
        };
        if open.contains(first) {
            return Err(error(&entry.at, format!("{} includes itself", self.shown(first)), "remove one `include`"));
        }
        if open.len() == MAX_DEPTH {
            let advice = format!("at most {MAX_DEPTH} levels are read");
            return Err(error(&entry.at, "this chain of `include` is too deep", advice));
        }
        let mut directory = self.directory_of(first, scope);
        if let Some(path) = entry.get("project_directory").and_then(Node::as_text) {
            path.clone_into(&mut directory.path);
        }
        let mut env_files = self.sources(&texts(entry, "env_file"), &entry.at)?;
        if env_files.is_empty() {
            let path = directory.resolve(".env");
            match self.bytes(&path, &entry.at)? {
                Ok(bytes) => env_files.extend(self.decoded(&path, bytes, &entry.at).ok()),
                Err(wrong) if wrong.kind() == io::ErrorKind::FileTooLarge => {
                    return Err(self.unreadable(&path, &entry.at, &wrong));
                }
                Err(_) => {}
            }
        }
        let variables = match env_files.is_empty() {
            true => Rc::clone(&scope.variables),
            false => Rc::new(self.with_files(Variables::clone(&scope.variables), &env_files)),
        };
        let files = self.sources(&paths, &entry.at)?;
        open.push(first.clone());
        let included = self.files(&files, &Scope { directory, variables }, open);
        open.pop();
        Ok(included)
    }

    fn directory_of(&self, file: &str, scope: &Scope) -> Directory {
        let path = file.rsplit_once('/').map_or("", |(path, _)| path);
        Directory { path: path.to_owned(), home: scope.directory.home.clone() }
    }

    fn sources(&mut self, paths: &[String], at: &Position) -> Result<Vec<Source>, Diagnostic> {
        paths.iter().map(|path| self.source(path, at)).collect()
    }

    /// Reads a file that the value at `at` names.
    pub(crate) fn source(&mut self, path: &str, at: &Position) -> Result<Source, Diagnostic> {
        let bytes = self.bytes(path, at)?.map_err(|wrong| self.unreadable(path, at, &wrong))?;
        self.decoded(path, bytes, at)
    }

    /// As [`Self::source`], but returns `None` if the file does not exist.
    pub(crate) fn source_if_there(&mut self, path: &str, at: &Position) -> Result<Option<Source>, Diagnostic> {
        match self.bytes(path, at)? {
            Ok(bytes) => self.decoded(path, bytes, at).map(Some),
            Err(wrong) if wrong.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(wrong) => Err(self.unreadable(path, at, &wrong)),
        }
    }

    /// Reads a file and counts its bytes, also if it turns out to be too large. No file is read beyond the budget.
    fn bytes(&mut self, path: &str, at: &Position) -> Result<io::Result<Vec<u8>>, Diagnostic> {
        self.budget.check()?;
        let read = (self.read)(path);
        let bytes = match &read {
            Ok(bytes) => bytes.len(),
            Err(wrong) if wrong.kind() == io::ErrorKind::FileTooLarge => MAX_FILE_BYTES,
            Err(_) => 0,
        };
        self.budget.file(bytes, at).map(|()| read)
    }

    fn unreadable(&self, path: &str, at: &Position, wrong: &io::Error) -> Diagnostic {
        let advice = match wrong.kind() {
            io::ErrorKind::FileTooLarge => "check the path, or split the file",
            _ => "only files of this host are read; check the path",
        };
        error(at, format!("cannot read {}: {wrong}", self.shown(path)), advice)
    }

    fn decoded(&self, path: &str, bytes: Vec<u8>, at: &Position) -> Result<Source, Diagnostic> {
        let name = self.shown(path).to_owned();
        let text = shoal_common::encoding::text(bytes)
            .map_err(|_| error(at, format!("{name} is not text"), "expected UTF-8 or UTF-16"))?;
        Ok(Source { name, text })
    }

    /// The path as a user would write it: relative if it is below the project's directory.
    fn shown<'p>(&self, path: &'p str) -> &'p str {
        match path.strip_prefix(self.around.directory.as_str()).and_then(|rest| rest.strip_prefix('/')) {
            Some(below) if !self.around.directory.is_empty() => below,
            Some(_) | None => path,
        }
    }
}

fn texts(node: &Node, key: &str) -> Vec<String> {
    match node.get(key).map(|node| &node.value) {
        Some(Value::List(items)) => items.iter().filter_map(|item| item.as_text().map(str::to_owned)).collect(),
        Some(_) | None => Vec::new(),
    }
}
