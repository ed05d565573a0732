//! An operator changes users at random, and the members must agree with the [`Oracle`]. Replicas log in as `copy`, with the
//! password of their own file, so they often have a wrong one.

use std::time::Duration;

use super::oracle::{Oracle, Passwords};
use crate::cluster::script::{Volume, sleep_ms, with_durability};
use crate::cluster::{Cluster, Node, eventually};
use crate::linux;
use crate::random::Random;
use crate::run::simulate;

const NAMES: &[&str] = &["ann", "bob", "copy"];
/// With so few, files and commands often have the same line.
const PASSWORDS_COUNT: u64 = 3;
const RIGHTS: &str = "~* &* +@all";
const STEPS_COUNT: usize = 10;
/// Two node timeouts.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(2);

struct Life {
    group: Cluster,
    random: Random,
    oracle: Oracle,
    /// What the file of each member has now. The member may not have read that yet.
    on_disk: [Passwords; 3],
}

type Step = fn(&mut Life, &Node);

const STEPS: &[(&str, Step)] = &[
    ("a command", Life::command),
    ("a command on each side of a partition", |life, member| {
        life.group.isolate(member, true);
        life.command(member);
        sleep_ms(100 + life.random.below(2500));
        life.command(&life.other_than(member));
        life.group.isolate(member, false);
    }),
    ("an edit of all files", |life, member| {
        let file = life.edited(member);
        life.group.nodes().iter().for_each(|member| life.write(member, file.clone()));
    }),
    ("an edit and a restart", |life, member| {
        let file = life.edited(member);
        life.write(member, file);
        member.shut_down();
        life.start(member);
    }),
    ("a command that a member misses", |life, member| {
        member.lose_power();
        life.command(&life.other_than(member));
        sleep_ms(life.random.below(2500));
        life.start(member);
    }),
    ("ACL LOAD on the primary", |life, _| life.load(&life.group.wait_for_group())),
    ("ACL SAVE", |life, member| {
        member.must("ACL SAVE");
        let in_force = NAMES.iter().filter_map(|name| Some((*name, life.oracle.password(member.index, name)?)));
        life.oracle.save(member.index, in_force.collect());
        life.on_disk[member.index] = life.oracle.files[member.index].clone();
    }),
    ("a failover", |_, member| {
        member.ask("FAILOVER");
        sleep_ms(300);
    }),
    ("the same file on all, and a rolling restart", |life, member| {
        let (file, members) = (life.edited(member), life.group.nodes());
        for member in &members {
            life.write(member, file.clone());
            member.shut_down();
            life.start(member);
            life.check();
        }
        assert!(members.iter().all(|other| other.ask("ACL LIST") == member.ask("ACL LIST")));
    }),
    ("a restart of all", |life, _| {
        life.group.nodes().iter().for_each(Node::kill);
        life.group.nodes().iter().for_each(|member| life.start(member));
    }),
    ("a lost volume", |life, member| {
        let (file, others) = (life.on_disk[member.index].clone(), [1, 2].map(|step| (member.index + step) % 3));
        let is_accepted = |password: &u64| others.iter().all(|at| life.oracle.password(*at, "copy") == Some(*password));
        if file.get("copy").is_some_and(is_accepted) {
            member.shut_down();
            member.restore_volume(Volume::new());
            life.write(member, file);
            life.start(member);
            for command in life.oracle.commands.values_mut() {
                command.saved_by.remove(&member.index);
                command.saved_since_load.remove(&member.index);
            }
        }
    }),
];

impl Life {
    fn other_than(&self, member: &Node) -> Node {
        self.group.node((member.index + 1) % 3)
    }

    fn draw(&mut self) -> (&'static str, Option<u64>) {
        (self.random.pick(NAMES), self.random.chance(70).then(|| self.random.below(PASSWORDS_COUNT)))
    }

    fn command(&mut self, member: &Node) {
        let (name, line) = self.draw();
        match line {
            Some(password) => member.must(&format!("ACL SETUSER {name} on resetpass >{password} {RIGHTS}")),
            None => member.must(&format!("ACL DELUSER {name}")),
        };
        self.oracle.command(name, line, false);
    }

    /// The file of a member with one change.
    fn edited(&mut self, member: &Node) -> Passwords {
        let ((name, line), mut file) = (self.draw(), self.on_disk[member.index].clone());
        file.remove(name);
        file.extend(line.map(|password| (name, password)));
        file
    }

    fn write(&mut self, member: &Node, file: Passwords) {
        let users: String =
            file.iter().map(|(name, password)| format!("user {name} on >{password} {RIGHTS}\n")).collect();
        member.write_file("/data/users.acl", format!("user default on nopass {RIGHTS} -psync -sync\n{users}"));
        member.write_file("/data/own.conf", format!("masterauth {}\n", file.get("copy").unwrap_or(&PASSWORDS_COUNT)));
        self.on_disk[member.index] = file;
    }

    fn start(&mut self, member: &Node) {
        member.restart();
        self.oracle.read(member.index, self.on_disk[member.index].clone());
    }

    /// ACL LOAD is a command for each name, unless another member has saved a command that overrides the line.
    fn load(&mut self, primary: &Node) {
        primary.must("ACL LOAD");
        let (file, files) = (self.on_disk[primary.index].clone(), self.oracle.files.clone());
        for name in NAMES {
            let line = file.get(name).copied();
            let is_outdated = self.oracle.commands.get(name).is_some_and(|command| {
                let (at, line_on) = (primary.index, |member: usize| files[member].get(name).copied());
                let has_had =
                    line_on(at) == command.line && command.read_by.union(&command.saved_by).any(|one| *one == at);
                let has_other =
                    |one: &usize| *one != at && line_on(*one) != line && command.overridden.contains(&line_on(*one));
                line != command.line
                    && command.overridden.contains(&line)
                    && !has_had
                    && command.saved_since_load.iter().any(has_other)
            });
            if !is_outdated {
                let repeats = self.oracle.commands.get(name).is_some_and(|last| !last.is_load && last.line == line);
                self.oracle.command(name, line, !repeats);
            }
        }
        if file != files[primary.index] {
            self.oracle.read(primary.index, file);
        }
    }

    /// All members replicate, and take exactly the passwords that the oracle says.
    fn check(&mut self) {
        self.group.wait_for_group().client().check(&[("SET probe 1", "+OK"), ("WAIT 2 10000", ":2")]);
        self.oracle.forget_commands();
        let agrees = |member: &Node| {
            for (name, password) in NAMES.iter().flat_map(|name| (0..PASSWORDS_COUNT).map(move |one| (name, one))) {
                let wanted = self.oracle.password(member.index, name);
                if (member.ask(&format!("AUTH {name} {password}")) == "+OK") != (wanted == Some(password)) {
                    return Err(format!("{name} must have {wanted:?} on {member}: {}", member.ask("ACL LIST")));
                }
            }
            Ok(())
        };
        eventually(AGREEMENT_LIMIT, || self.group.nodes().iter().try_for_each(agrees));
        // The users stay, and reach the disks.
        sleep_ms(2500);
        self.group.nodes().iter().try_for_each(agrees).unwrap();
    }
}

#[test]
fn the_members_agree_with_the_oracle_and_replicate() {
    simulate(12, |seed| {
        let options = with_durability(seed, "--aclfile /data/users.acl --masteruser copy --include /data/own.conf");
        let (group, oracle, on_disk) = (Cluster::empty_group(3, &options), Oracle::default(), Default::default());
        let mut life = Life { group, random: Random::new(seed), oracle, on_disk };
        for member in [(); 3].map(|()| life.group.add_host()) {
            life.write(&member, Passwords::from([("ann", 1), ("copy", 0)]));
            life.start(&member);
        }
        life.check();
        for _ in 0..STEPS_COUNT {
            let (name, step) = STEPS[life.random.index(STEPS.len())];
            let member = life.group.node(life.random.index(3));
            linux::note(format_args!("{name}, on {member}"));
            step(&mut life, &member);
            life.check();
        }
    });
}
