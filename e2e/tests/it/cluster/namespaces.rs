//! One network namespace per node, with links that can be cut in one direction, slowed down or made lossy. Needs root.

use vivace_e2e::subnet::Subnet;

/// Network namespaces on one bridge.
pub(super) struct Namespaces {
    tag: String,
    subnet: Subnet,
}

impl Namespaces {
    pub(super) fn create(count: usize) -> Self {
        let subnet = Subnet::reserve().unwrap();
        let net = subnet.number;
        let tag = format!("vv{net}");
        let namespaces = Self { tag, subnet };
        let bridge = format!("{}b", namespaces.tag);
        let mut is_done = run(&["link", "add", &bridge, "type", "bridge"])
            && run(&["addr", "add", &format!("10.213.{net}.254/24"), "dev", &bridge])
            && run(&["link", "set", &bridge, "up"]);
        for number in 0..count {
            let (name, ip) = (namespaces.name(number), namespaces.ip(number));
            let (outer, inner) = (
                format!("{}o{number}", namespaces.tag),
                format!("{}i{number}", namespaces.tag),
            );
            is_done = is_done
                && run(&["netns", "add", &name])
                && run(&["link", "add", &outer, "type", "veth", "peer", "name", &inner])
                && run(&["link", "set", &outer, "master", &bridge])
                && run(&["link", "set", &outer, "up"])
                && run(&["link", "set", &inner, "netns", &name])
                && run(&["-n", &name, "addr", "add", &format!("{ip}/24"), "dev", &inner])
                && run(&["-n", &name, "link", "set", &inner, "up"])
                && run(&["-n", &name, "link", "set", "lo", "up"]);
        }
        assert!(is_done, "network namespaces need root and iproute2");
        namespaces
    }

    pub(super) fn name(&self, number: usize) -> String {
        format!("{}n{number}", self.tag)
    }

    pub(super) fn ip(&self, number: usize) -> String {
        format!("10.213.{}.{}", self.subnet.number, number + 1)
    }

    /// The host's address, which all namespaces reach.
    pub(super) fn gateway(&self) -> String {
        format!("10.213.{}.254", self.subnet.number)
    }

    /// Limits a node's outgoing bandwidth.
    pub(super) fn throttle(&self, number: usize, rate: &str) {
        let device = format!("{}i{number}", self.tag);
        let args = [
            "-n",
            &self.name(number),
            "qdisc",
            "add",
            "dev",
            &device,
            "root",
            "tbf",
            "rate",
            rate,
        ];
        assert!(run_as(
            "tc",
            &[&args[..], &["burst", "32kbit", "latency", "400ms"]].concat()
        ));
    }

    /// Removes the bandwidth limit.
    pub(super) fn unthrottle(&self, number: usize) {
        let device = format!("{}i{number}", self.tag);
        run_as(
            "tc",
            &["-n", &self.name(number), "qdisc", "del", "dev", &device, "root"],
        );
    }

    /// Drops this fraction of a node's incoming packets.
    pub(super) fn drop_packets(&self, number: usize, fraction: &str) {
        let rule = "-A INPUT -m statistic --mode random -j DROP --probability";
        assert!(self.filter(
            number,
            &[&rule.split(' ').collect::<Vec<_>>()[..], &[fraction]].concat()
        ));
    }

    /// Stops dropping packets.
    pub(super) fn stop_dropping_packets(&self, number: usize) {
        self.filter(number, &["-F", "INPUT"]);
    }

    fn filter(&self, number: usize, args: &[&str]) -> bool {
        run(&[&["netns", "exec", &self.name(number), "iptables"], args].concat())
    }

    /// Drops the traffic from one node to the other, in that direction only.
    pub(super) fn cut(&self, from: usize, to: usize) {
        assert!(run(&[
            "-n",
            &self.name(from),
            "route",
            "add",
            "blackhole",
            &self.ip(to)
        ]));
    }

    pub(super) fn heal(&self, from: usize, to: usize) {
        run(&["-n", &self.name(from), "route", "del", "blackhole", &self.ip(to)]);
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for number in 0..3 {
            run(&["netns", "del", &self.name(number)]);
            run(&["link", "del", &format!("{}o{number}", self.tag)]);
        }
        run(&["link", "del", &format!("{}b", self.tag)]);
    }
}

fn run(args: &[&str]) -> bool {
    run_as("ip", args)
}

fn run_as(program: &str, args: &[&str]) -> bool {
    let output = std::process::Command::new(program).args(args).output();
    output.is_ok_and(|output| output.status.success())
}
