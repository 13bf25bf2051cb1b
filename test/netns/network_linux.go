package netns

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// ServiceIP is the address whose connections Balance passes on.
	ServiceIP = "10.0.1.1"

	ownIP    = "10.0.0.200"
	routerIP = "10.0.0.254"
)

// ruleset is the router's firewall without faults.
const ruleset = `table ip net {
	chain service { type nat hook prerouting priority dstnat; }
	chain delay   { type filter hook prerouting priority mangle; }
	chain known   { type filter hook forward priority 0; }
	chain faults  { type filter hook forward priority 1; }
}`

// isolatedVariable is set in a process that Isolate has prepared.
const isolatedVariable = "NETNS_ISOLATED"

// Available returns an error that says what this machine lacks for a Network, or nil.
func Available() error {
	if Find("ip") == "" || Find("nft") == "" {
		return errors.New("ip or nft is not installed; Debian: apt-get install iproute2 nftables")
	}

	trial := exec.Command(Find("nft"), ruleset)
	Isolate(trial)
	if output, err := trial.CombinedOutput(); err != nil {
		return fmt.Errorf("network namespaces with firewalls need root: %w %s", err, output)
	}
	return nil
}

// Isolate makes a command run in an empty network namespace, where it may call New. The command is
// killed when this process ends.
func Isolate(cmd *exec.Cmd) {
	cmd.Env = append(cmd.Environ(), isolatedVariable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
}

// Network is a router with hosts. It lasts until the end of this process. Its methods may be called
// from any goroutine.
type Network struct {
	router  *Host
	delay   *delayLine
	noDelay error // why delay is nil
	forgets atomic.Int32
}

// New makes a network in which this process is a host. So its clients need no special dialer. To
// protect the machine's own network, New fails unless Isolate has prepared the process.
func New() (*Network, error) {
	if os.Getenv(isolatedVariable) == "" {
		return nil, errors.New("this process has no network namespace of its own")
	}
	router, err := newHost(routerIP)
	if err != nil {
		return nil, err
	}

	n := &Network{router: router}
	if err := router.inside(n.startRouter); err != nil {
		return nil, err
	}

	// The ID of the process will not do, because the router may have taken the main thread.
	return n, n.connect(ownIP, unix.Gettid(), ip)
}

func (n *Network) startRouter() error {
	// Delayed packets do not arrive on their sender's link, which rp_filter would refuse.
	settings := map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"}
	for name, value := range settings {
		if err := os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0); err != nil {
			return err
		}
	}

	n.delay, n.noDelay = startDelayLine()
	return nft(ruleset)
}

// Add adds the host 10.0.0.number. The number must be between 1 and 199.
func (n *Network) Add(number int) (*Host, error) {
	h, err := newHost(fmt.Sprint("10.0.0.", number))
	if err != nil {
		return nil, err
	}
	return h, n.connect(h.IP, h.thread, h.ip)
}

// connect links the router with the namespace of a thread. ipThere runs the program ip in it.
func (n *Network) connect(address string, thread int, ipThere func(...string) error) error {
	link := "to" + address
	err := n.router.ip(
		fmt.Sprintf("link add name %s type veth peer name eth0 netns %d", link, thread),
		fmt.Sprintf("address add %s peer %s dev %s", routerIP, address, link),
		"link set dev "+link+" up")
	if err != nil {
		return err
	}

	return ipThere(
		"link set dev lo up",
		fmt.Sprintf("address add %s peer %s dev eth0", address, routerIP),
		"link set dev eth0 up",
		"route add default via "+routerIP)
}

// Balance sends each new connection for ServiceIP to the next of some hosts, as a Service of
// Kubernetes does. Existing connections stay with their hosts. Without hosts, new ones are dropped.
func (n *Network) Balance(hosts ...*Host) error {
	verdict := "drop"
	if len(hosts) > 0 {
		targets := make([]string, len(hosts))
		for i, h := range hosts {
			targets[i] = fmt.Sprintf("%d : %s", i, h.IP)
		}
		verdict = fmt.Sprintf("dnat to numgen inc mod %d map { %s }", len(hosts), strings.Join(targets, ", "))
	}
	return n.nft("flush chain ip net service", "add rule ip net service ip daddr "+ServiceIP+" "+verdict)
}

// Drop silently drops the packets that fit one of some matches of nftables, until Mend.
func (n *Network) Drop(matches ...string) error {
	rules := make([]string, len(matches))
	for i, match := range matches {
		rules[i] = "add rule ip net faults " + match + " drop"
	}
	return n.nft(rules...)
}

// From matches the packets that some hosts send.
func From(hosts ...*Host) string { return "ip saddr " + setOf(hosts) + " " }

// To matches the packets for some hosts.
func To(hosts ...*Host) string { return "ip daddr " + setOf(hosts) + " " }

func setOf(hosts []*Host) string {
	addresses := make([]string, len(hosts))
	for i, h := range hosts {
		addresses[i] = h.IP
	}
	return "{ " + strings.Join(addresses, ", ") + " }"
}

// Forget drops all further packets of the TCP connections that exist, like a firewall that has lost
// its state. New connections work. Mend does not bring the old ones back.
func (n *Network) Forget() error {
	epoch := n.forgets.Add(1)
	return n.nft("flush chain ip net known",
		fmt.Sprintf("add rule ip net known tcp flags & (syn | ack) == syn ct mark set %d", epoch),
		fmt.Sprintf("add rule ip net known ip protocol tcp ct mark != %d drop", epoch))
}

// Mend ends the effects of Drop and Delay.
func (n *Network) Mend() error {
	return n.nft("flush chain ip net faults", "flush chain ip net delay")
}

// nft changes the router's firewall in one transaction.
func (n *Network) nft(commands ...string) error {
	return n.router.inside(func() error { return nft(commands...) })
}

func nft(commands ...string) error { return run(commands, "nft", "-f", "-") }
