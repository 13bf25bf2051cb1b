package netns

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	delayDevice = "slow"
	// delayMark is the mark of the packets that take the delay line, and the number of their table of
	// routes.
	delayMark = "1"

	delayedPacketsMax = 10_000
	packetBytesMax    = 1500
)

// ErrNoDelay says that this machine cannot delay packets.
var ErrNoDelay = errors.New("delays need /dev/net/tun and policy routing")

// Delay holds back the packets that fit a match of nftables, until Mend.
func (n *Network) Delay(match string, by time.Duration) error {
	if n.delay == nil {
		return fmt.Errorf("%w: %w", ErrNoDelay, n.noDelay)
	}

	n.delay.nanos.Store(int64(by))
	return n.nft(fmt.Sprintf("add rule ip net delay iifname != %s %s meta mark set %s", delayDevice, match, delayMark))
}

// delayLine is a TUN device that returns each packet to the router a while later. The kernel's
// netem would do the same, but the kernels of many virtual machines lack it.
type delayLine struct {
	device  *os.File
	nanos   atomic.Int64
	packets chan delayedPacket
}

type delayedPacket struct {
	data []byte
	due  time.Time
}

// startDelayLine must run in the router's namespace.
func startDelayLine() (*delayLine, error) {
	device, err := openTUN(delayDevice)
	if err != nil {
		return nil, fmt.Errorf("make a TUN device: %w", err)
	}

	err = ip(fmt.Sprintf("link set dev %s txqueuelen %d up", delayDevice, delayedPacketsMax),
		"route add default dev "+delayDevice+" table "+delayMark,
		"rule add fwmark "+delayMark+" lookup "+delayMark)
	if err != nil {
		return nil, errors.Join(err, device.Close())
	}

	d := &delayLine{device: device, packets: make(chan delayedPacket, delayedPacketsMax)}
	go d.receive()
	go d.send()
	return d, nil
}

func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)

	const path = "/dev/net/tun"
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), path), nil
}

func (d *delayLine) receive() {
	buffer := make([]byte, packetBytesMax)
	for {
		size, err := d.device.Read(buffer)
		if err != nil {
			panic(err) // nothing closes or removes the device
		}

		due := time.Now().Add(time.Duration(d.nanos.Load()))
		d.packets <- delayedPacket{bytes.Clone(buffer[:size]), due}
	}
}

func (d *delayLine) send() {
	for packet := range d.packets {
		time.Sleep(time.Until(packet.due))
		_, _ = d.device.Write(packet.data) // a network may lose packets
	}
}
