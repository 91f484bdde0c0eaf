//! Network namespaces, which behave like separate machines, with faults by the kernel.
//!
//! Unlike the [fault proxy](crate::gossip_proxy), iptables affects packets below all programs, so TCP connections experience
//! realistic packet loss. This requires root, so tests must check first:
//!
//! ```no_run
//! # use authmesh_test_support::netns::Namespaces;
//! if let Err(why) = Namespaces::available() {
//!     authmesh_test_support::tools::missing(&why);
//! }
//! let namespaces = Namespaces::create(3);
//! namespaces.cut_one_way(0, 1);
//! namespaces.lose(1, 2, 0.3);
//! let shell = namespaces.command(0, "sh");
//! namespaces.heal();
//! ```
//!
//! A bridge in a separate namespace, the hub, connects the namespaces. The machine gets one additional interface, which
//! reaches all of them. Dropping the value removes everything, even after a panic. If a test process is killed, the
//! next one removes its namespaces, whose names contain the owner's process ID.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::process;
use crate::tools::system_program;

/// Maximum number of namespaces in one [`Namespaces`].
pub const MAX_NAMESPACES: usize = 64;

const NAME_PREFIX: &str = "amesh";
const FAULT_CHAIN: &str = "AMESH";
/// The last byte of the machine's address in the namespaces' network.
const HOST_OCTET: u8 = 254;
const MAX_CLAIM_ATTEMPTS: u32 = 500;

/// Namespaces, numbered from 0, that can reach each other and the machine.
#[derive(Debug)]
pub struct Namespaces {
    name_prefix: String,
    /// The bytes X and Y of the network 10.X.Y.0/24.
    network: [u8; 2],
    count: usize,
}

impl Namespaces {
    /// Checks once whether this machine supports namespaces and their faults. The error says what is missing.
    pub fn available() -> Result<(), String> {
        static SUPPORT: OnceLock<Result<(), String>> = OnceLock::new();
        SUPPORT.get_or_init(check_support).clone()
    }

    /// Creates namespaces. Check [`Namespaces::available`] first.
    pub fn create(count: usize) -> Self {
        Self::try_create(count).unwrap_or_else(|why| panic!("network namespaces: {why}"))
    }

    fn try_create(count: usize) -> Result<Self, String> {
        assert!(count <= MAX_NAMESPACES, "at most {MAX_NAMESPACES} namespaces");
        remove_leftovers();
        // From here on, dropping removes everything that exists.
        let namespaces = Self::claim_network(count)?;
        for index in 0..count {
            let name = namespaces.name(index);
            let port = format!("p{index}");
            let address = format!("{}/24", namespaces.address(index));
            let hub = namespaces.hub();
            ip(&["netns", "add", &name])?;
            // Create both ends in their final namespace, so that neither can be left behind in the machine's.
            ip(&[
                "-n", &hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name,
            ])?;
            ip(&["-n", &hub, "link", "set", &port, "master", "bridge", "up"])?;
            ip(&["-n", &name, "addr", "add", &address, "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
            namespaces.iptables(index, &format!("-N {FAULT_CHAIN}"))?;
            namespaces.iptables(index, &format!("-A INPUT -j {FAULT_CHAIN}"))?;
        }
        Ok(namespaces)
    }

    /// Finds an unused network, and creates its bridge and the interface of the machine.
    fn claim_network(count: usize) -> Result<Self, String> {
        static ATTEMPTS: AtomicU32 = AtomicU32::new(0);
        let owner = std::process::id();
        let start = process_start_time(owner).ok_or("/proc does not show this process")?;
        let mut last_error = "all networks from 10.200.0.0 to 10.249.255.0 are in use".to_owned();
        for _ in 0..MAX_CLAIM_ATTEMPTS {
            let number = owner
                .wrapping_mul(61)
                .wrapping_add(ATTEMPTS.fetch_add(1, Ordering::Relaxed));
            let network = [
                200 + u8::try_from(number % 50).expect("below 50"),
                u8::try_from(number / 50 % 256).expect("below 256"),
            ];
            let [high, low] = network;
            let host = Ipv4Addr::new(10, high, low, HOST_OCTET);
            let routes = ip(&["-4", "route", "show", "match", &host.to_string()])?;
            if routes.lines().any(|route| !route.contains("default")) {
                continue;
            }
            let namespaces = Self {
                name_prefix: format!("{NAME_PREFIX}-{owner}-{start}-{high}-{low}"),
                network,
                count,
            };
            let hub = namespaces.hub();
            let interface = format!("{NAME_PREFIX}-{high}-{low}");
            ip(&["netns", "add", &hub])?;
            // The name of this interface reserves the network, because it must be unique.
            let claimed = ip(&[
                "link", "add", &interface, "type", "veth", "peer", "name", "host", "netns", &hub,
            ]);
            if let Err(why) = claimed {
                last_error = why;
                continue;
            }
            ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"])?;
            ip(&["-n", &hub, "link", "set", "bridge", "up"])?;
            ip(&["-n", &hub, "link", "set", "host", "master", "bridge", "up"])?;
            ip(&["addr", "add", &format!("{host}/24"), "dev", &interface])?;
            ip(&["link", "set", &interface, "up"])?;
            return Ok(namespaces);
        }
        Err(last_error)
    }

    /// Number of namespaces.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the name of a namespace for `ip netns`.
    pub fn name(&self, index: usize) -> String {
        format!("{}-{index}", self.name_prefix)
    }

    /// Returns the address of a namespace, which the others and the machine can reach.
    pub fn address(&self, index: usize) -> Ipv4Addr {
        assert!(
            index < self.count,
            "there are only {} namespaces, and no number {index}",
            self.count
        );
        let [high, low] = self.network;
        Ipv4Addr::new(10, high, low, u8::try_from(index).expect("MAX_NAMESPACES fits") + 1)
    }

    /// The address of the machine, which all namespaces can reach, for example for Redis or an identity provider.
    pub fn host(&self) -> Ipv4Addr {
        let [high, low] = self.network;
        Ipv4Addr::new(10, high, low, HOST_OCTET)
    }

    /// Gives a namespace another address, and returns it.
    pub fn add_second_address(&self, index: usize) -> Ipv4Addr {
        let address = Ipv4Addr::from_bits(self.address(index).to_bits() + MAX_NAMESPACES as u32);
        let with_prefix = format!("{address}/24");
        ip(&["-n", &self.name(index), "addr", "add", &with_prefix, "dev", "eth0"])
            .unwrap_or_else(|why| panic!("{why}"));
        address
    }

    /// Creates a command that runs in a namespace, and ends with this process like [`process::command`].
    pub fn command(&self, index: usize, program: impl AsRef<OsStr>) -> Command {
        let mut command = process::command(system_program("ip").unwrap_or_else(|| "ip".into()));
        command.args(["netns", "exec", &self.name(index)]).arg(program);
        command
    }

    /// Drops everything that `from` sends to `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        // Insert this first, so that it also counts packets that a random rule would drop.
        self.iptables_or_panic(to, &format!("-I {FAULT_CHAIN} 1 -s {} -j DROP", self.address(from)));
    }

    /// Drops everything between two namespaces.
    pub fn cut(&self, one: usize, other: usize) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Drops everything between two sides.
    pub fn partition(&self, side: &[usize], other_side: &[usize]) {
        for one in side {
            for other in other_side {
                self.cut(*one, *other);
            }
        }
    }

    /// Drops packets from `from` to `to` with this probability. The kernel chooses them, so this is not reproducible.
    pub fn lose(&self, from: usize, to: usize, probability: f64) {
        let source = self.address(from);
        let random = format!("-m statistic --mode random --probability {probability:.6}");
        self.iptables_or_panic(to, &format!("-A {FAULT_CHAIN} -s {source} {random} -j DROP"));
    }

    /// Drops everything that is sent to a port at the first address of a namespace, as if its machine were off.
    pub fn silence_port(&self, index: usize, port: u16) {
        for protocol in ["tcp", "udp"] {
            let destination = format!("-p {protocol} -d {} --dport {port}", self.address(index));
            self.iptables_or_panic(index, &format!("-A {FAULT_CHAIN} {destination} -j DROP"));
        }
    }

    /// Resets TCP connections from `from` to `to`.
    pub fn reset(&self, from: usize, to: usize) {
        let source = self.address(from);
        let reset = "-j REJECT --reject-with tcp-reset";
        self.iptables_or_panic(to, &format!("-A {FAULT_CHAIN} -p tcp -s {source} {reset}"));
    }

    /// Redirects new TCP connections that the namespace `from` opens to `to`, so that they reach `instead`.
    pub fn redirect(&self, from: usize, to: SocketAddr, instead: SocketAddr) {
        let destination = format!("-d {} --dport {}", to.ip(), to.port());
        let rule = format!("-t nat -A OUTPUT -p tcp {destination} -j DNAT --to-destination {instead}");
        self.iptables_or_panic(from, &rule);
    }

    /// Ends all faults and resets their counters. Redirected connections stay redirected until they end.
    pub fn heal(&self) {
        for index in 0..self.count {
            self.iptables_or_panic(index, &format!("-F {FAULT_CHAIN}"));
            self.iptables_or_panic(index, "-t nat -F OUTPUT");
        }
    }

    /// Returns the number of packets from `from` to `to` that faults affected since the last [`Namespaces::heal`].
    /// Tests can verify with it that a fault had an effect.
    pub fn affected_packets(&self, from: usize, to: usize) -> u64 {
        let listing = self.iptables_or_panic(to, &format!("-n -v -x -L {FAULT_CHAIN}"));
        count_packets(&listing, self.address(from))
    }

    fn iptables_or_panic(&self, index: usize, rule: &str) -> String {
        self.iptables(index, rule).unwrap_or_else(|why| panic!("{why}"))
    }

    fn iptables(&self, index: usize, arguments: &str) -> Result<String, String> {
        let name = self.name(index);
        let iptables = system_program("iptables").ok_or_else(|| not_installed_message("iptables"))?;
        // `-w` waits for other iptables processes.
        let mut command = vec!["netns", "exec", &name, iptables.to_str().ok_or("a strange path")?, "-w"];
        command.extend(arguments.split(' '));
        ip(&command)
    }

    /// The name of the namespace that contains the bridge.
    fn hub(&self) -> String {
        format!("{}-hub", self.name_prefix)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Errors mean that the namespace did not exist. This also removes the interface of the machine.
        for index in 0..self.count {
            let _ = ip(&["netns", "delete", &self.name(index)]);
        }
        let _ = ip(&["netns", "delete", &self.hub()]);
    }
}

fn check_support() -> Result<(), String> {
    if !cfg!(target_os = "linux") {
        return Err("network namespaces require Linux".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        return Err("only root can create network namespaces".to_owned());
    }
    for program in ["ip", "iptables"] {
        system_program(program).ok_or_else(|| not_installed_message(program))?;
    }
    let namespaces = Namespaces::try_create(1)?;
    for rule in [
        "-m statistic --mode random --probability 0.5 -j DROP",
        "-p tcp -j REJECT --reject-with tcp-reset",
    ] {
        namespaces.iptables(0, &format!("-A {FAULT_CHAIN} -s {} {rule}", namespaces.host()))?;
    }
    Ok(())
}

fn remove_leftovers() {
    let Ok(names) = ip(&["netns", "list"]) else { return };
    for name in names.lines().filter_map(|line| line.split_whitespace().next()) {
        if owner_has_ended(name) {
            // Another run may do the same.
            let _ = ip(&["netns", "delete", name]);
        }
    }
}

/// Whether the name belongs to a test process that has ended. Recognizes reused process IDs by their start time.
pub fn owner_has_ended(name: &str) -> bool {
    let mut parts = name.split('-');
    let (Some(NAME_PREFIX), Some(owner), Some(start)) = (parts.next(), parts.next(), parts.next()) else {
        return false;
    };
    owner
        .parse()
        .is_ok_and(|owner| process_start_time(owner).is_none_or(|running| running != start))
}

/// Returns when a process started, in clock ticks since boot.
pub fn process_start_time(id: u32) -> Option<String> {
    // `starttime` is field 22, and the state is field 3.
    let fields = process::stat_fields(format!("/proc/{id}/stat"))?;
    fields.split_whitespace().nth(19).map(ToOwned::to_owned)
}

/// Counts the packets of all rules for a source in the output of iptables.
pub fn count_packets(listing: &str, source: Ipv4Addr) -> u64 {
    let source = source.to_string();
    listing
        .lines()
        .filter(|line| line.split_whitespace().any(|word| word == source))
        .filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok())
        .sum()
}

fn ip(arguments: &[&str]) -> Result<String, String> {
    let ip = system_program("ip").ok_or_else(|| not_installed_message("ip"))?;
    let output = Command::new(ip)
        .args(arguments)
        .output()
        .map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("`ip {}` failed: {}", arguments.join(" "), error.trim()))
}

fn not_installed_message(program: &str) -> String {
    format!(
        "`{program}` is not installed (on Debian: apt-get install iproute2 iptables, or run `cargo xtask release-check`)"
    )
}
