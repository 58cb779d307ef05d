// Package harness is what all tests share: it sorts them into tiers, checks what
// they need of the machine, makes networks, starts servers and waits for conditions.
//
// It imports nothing of Strake, so that the tests of any package can use it. It
// must not know what a test does with a server.
package harness
