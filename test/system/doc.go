// Package system tests a whole server, as vectord serve assembles it, in the process of the test.
package system
