//! The user that a container runs as: `USER[:GROUP]`, as numbers, or as names from the image's own files.

use shoal_image::ids::Ids;
use std::collections::BTreeMap;

/// The variables of a process, by their names.
pub(crate) type Environment = BTreeMap<String, String>;

/// Numeric IDs, as the kernel uses them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The user's main group, as with Docker, and the groups of which it is a member in `/etc/group`.
    pub(crate) groups: Vec<u32>,
    /// The home directory from `/etc/passwd`. It is empty if the user is not listed there.
    pub(crate) home: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnknownUser {
    #[error("there is no user {0} in /etc/passwd of the image")]
    User(String),
    #[error("there is no group {0} in /etc/group of the image")]
    Group(String),
}

/// The image needs IDs that do not exist on this host.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it must run as user {uid} and group {gid}, which this host does not have, because it is in a user namespace (for \
     example, in a lab without root): run it as root (--user 0), which has no special rights there, or use another host"
)]
pub(crate) struct Absent {
    uid: u32,
    gid: u32,
}

impl User {
    /// The environment of a process with these variables, each `NAME=VALUE`. Of two with one name, the later counts, and a name
    /// alone unsets its variable. A missing or empty `HOME` becomes the user's, as with runc.
    pub(crate) fn environment(&self, variables: &[String]) -> Environment {
        let mut env = Environment::new();
        for one in variables {
            match one.split_once('=') {
                Some((name, value)) => env.insert(name.to_owned(), value.to_owned()),
                None => env.remove(one),
            };
        }
        let home = env.entry("HOME".to_owned()).or_default();
        if home.is_empty() {
            home.push_str(if self.home.is_empty() { "/" } else { &self.home });
        }
        env
    }

    /// Takes the home directory from another `/etc/passwd`, if that lists the user's ID.
    pub(crate) fn with_home_in(self, passwd: &str) -> Self {
        let listed = resolve(&self.uid.to_string(), passwd, "").ok().filter(|it| !it.home.is_empty());
        Self { home: listed.map_or(self.home, |it| it.home), ..self }
    }

    /// Adds the user to these groups, which are numbers or names from the image's `/etc/group`.
    pub(crate) fn also_in(mut self, groups: &[String], group: &str) -> Result<Self, UnknownUser> {
        for wanted in groups {
            let mut entries = group.lines().map(|line| line.split(':').collect::<Vec<_>>()).filter(|f| f.len() >= 3);
            let named = entries.find(|f| f[0] == wanted).and_then(|f| f[2].parse().ok());
            let gid = named.or_else(|| wanted.parse().ok()).ok_or_else(|| UnknownUser::Group(wanted.clone()))?;
            if !self.groups.contains(&gid) {
                self.groups.push(gid);
            }
        }
        Ok(self)
    }

    /// Removes the groups that this host does not allow. Fails if the user or its main group does not exist here.
    pub(crate) fn on(self, ids: &Ids) -> Result<Self, Absent> {
        if !ids.have_user(self.uid) || !ids.have_group(self.gid) {
            return Err(Absent { uid: self.uid, gid: self.gid });
        }
        Ok(Self { groups: if ids.allow_setgroups() { self.groups } else { Vec::new() }, ..self })
    }
}

/// `passwd` and `group` are the texts of those files; empty if the image has none.
pub(crate) fn resolve(wanted: &str, passwd: &str, group: &str) -> Result<User, UnknownUser> {
    let (user, wanted_group) = match wanted.split_once(':') {
        Some((user, group)) => (user, Some(group).filter(|g| !g.is_empty())),
        None => (wanted, None),
    };
    let user = if user.is_empty() { "0" } else { user };

    // A line is `name:password:uid:gid:comment:home:…`. A name takes precedence over a number, as with Docker.
    let entries = || passwd.lines().map(|line| line.split(':').collect::<Vec<_>>()).filter(|f| f.len() >= 4);
    let number = user.parse::<u32>().ok();
    let entry = entries()
        .find(|f| f[0] == user)
        .or_else(|| entries().find(|f| number.is_some() && f[2].parse().ok() == number));
    let home = entry.as_ref().and_then(|f| f.get(5)).map_or_else(String::new, |home| (*home).to_owned());
    let (name, uid, own_gid) = match (&entry, number) {
        (Some(f), _) => match (f[2].parse(), f[3].parse()) {
            (Ok(uid), Ok(gid)) => (Some(f[0]), uid, gid),
            _ => return Err(UnknownUser::User(user.to_owned())),
        },
        (None, Some(uid)) => (None, uid, 0),
        (None, None) => return Err(UnknownUser::User(user.to_owned())),
    };

    // A line is `name:password:gid:member,member`.
    let groups = || group.lines().map(|line| line.split(':').collect::<Vec<_>>()).filter(|f| f.len() >= 3);
    let Some(wanted_group) = wanted_group else {
        let member = |f: &Vec<&str>| f.get(3).is_some_and(|m| m.split(',').any(|m| Some(m) == name));
        let more = groups().filter(member).filter_map(|f| f[2].parse().ok()).filter(|gid| *gid != own_gid);
        return Ok(User { uid, gid: own_gid, groups: [own_gid].into_iter().chain(more).collect(), home });
    };
    let gid = groups()
        .find(|f| f[0] == wanted_group)
        .and_then(|f| f[2].parse().ok())
        .or_else(|| wanted_group.parse().ok())
        .ok_or_else(|| UnknownUser::Group(wanted_group.to_owned()))?;
    Ok(User { uid, gid, groups: vec![gid], home })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/sh\nbroken\n";
    const GROUP: &str = "root:x:0:\nwheel:x:10:root,web\nweb:x:34:web\nlogs:x:70:web\n";

    #[test]
    fn a_user_can_be_in_further_groups() {
        let also = |groups: &[&str]| {
            let groups: Vec<String> = groups.iter().map(|group| (*group).to_owned()).collect();
            resolve("web", PASSWD, GROUP).unwrap().also_in(&groups, GROUP).map(|user| user.groups)
        };
        assert_eq!(also(&["root", "99", "logs"]), Ok(vec![34, 10, 70, 0, 99]));
        assert_eq!(also(&["audio"]), Err(UnknownUser::Group("audio".to_owned())));
    }

    #[test]
    fn users_are_found_by_name_and_by_number() {
        let user =
            |uid, gid, groups: &[u32], home: &str| User { uid, gid, groups: groups.into(), home: home.to_owned() };
        let web = user(33, 34, &[34, 10, 70], "/srv");
        let table = [
            ("", user(0, 0, &[0, 10], "/root")),
            ("web", web.clone()),
            ("33", web),
            ("web:logs", user(33, 70, &[70], "/srv")),
            ("1000", user(1000, 0, &[0], "")),
            ("1000:1001", user(1000, 1001, &[1001], "")),
        ];
        for (wanted, user) in table {
            assert_eq!(resolve(wanted, PASSWD, GROUP), Ok(user), "{wanted}");
        }
        assert_eq!(resolve("nobody", PASSWD, GROUP), Err(UnknownUser::User("nobody".into())));
        assert_eq!(resolve("web:nogroup", PASSWD, GROUP), Err(UnknownUser::Group("nogroup".into())));
    }

    #[test]
    fn a_user_has_a_home_unless_it_was_given_another() {
        for (wanted, variables, home) in [
            ("", "", "/root"),
            ("web", "", "/srv"),
            ("1000", "", "/"),
            ("web", "HOME=/else=where", "/else=where"),
            ("web", "HOME=", "/srv"),
            ("web", "HOME", "/srv"),
            ("web", "PATH=/bin PATH", "/srv"),
            ("web", "HOME=/else HOME=", "/srv"),
        ] {
            let variables = Vec::from_iter(variables.split_whitespace().map(str::to_owned));
            let env = resolve(wanted, PASSWD, GROUP).unwrap().environment(&variables);
            assert_eq!(env, [("HOME".to_owned(), home.to_owned())].into(), "{wanted} {variables:?}");
        }
    }

    #[test]
    fn a_missing_user_is_an_error_and_missing_groups_are_dropped() {
        let root = resolve("", PASSWD, GROUP).unwrap();
        assert_eq!(root.clone().on(&Ids::all()), Ok(root.clone()));
        assert_eq!(root.clone().on(&Ids::roots_alone()), Ok(User { groups: vec![], ..root }));
        let web = resolve("web", PASSWD, GROUP).unwrap();
        assert_eq!(web.clone().on(&Ids::all()), Ok(web.clone()));
        assert_eq!(web.on(&Ids::roots_alone()), Err(Absent { uid: 33, gid: 34 }));
    }

    #[test]
    fn an_image_without_passwd_accepts_only_numbers() {
        assert_eq!(resolve("7:8", "", ""), Ok(User { uid: 7, gid: 8, groups: vec![8], ..User::default() }));
        assert_eq!(resolve("root", "", ""), Err(UnknownUser::User("root".into())));
    }
}
