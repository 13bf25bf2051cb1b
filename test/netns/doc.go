// Package netns gives the processes of a test hosts of their own, and breaks the network between
// them. It needs Linux, root, iproute2 and nftables.
//
// Each host is a network namespace with one link, which leads to a router. All faults happen in the
// router, so a sender gets no error from its own kernel.
//
// The namespaces have no names. Only threads and children of the test keep them alive, and the
// children die with it. So even a test that is killed leaves nothing behind.
package netns
