// Package model tests the whole product against a small reference model.
//
// A story is a list of steps, one a line: file operations through every door, changes of
// policies, snapshots, versions and quotas, and what operators do to machines and disks. The
// real program runs each step, and the model says what every door must show afterwards. Some
// steps ask the status what would survive, destroy that, and read everything back. Others
// destroy more than that: the store is recovered, gets the lost content again, and goes on.
//
// Steps run one after the other, each in one volume. The steps named race-… have two clients
// work at once, and those named dirty-… change a file before its write-back.
//
// Stories with the feature sharing have people, devices, shares and links instead. After each step,
// every credential must reach just what the model in rights_test.go allows.
//
// A seed generates a story. A step that does not apply in the state it meets is skipped, so
// every part of a story is a story, and a failing one shrinks by dropping lines.
//
// Each story runs in a process with its own network, mount and PID namespaces, in which every
// disk is a tmpfs. That needs root on Linux; elsewhere the tests are skipped.
//
// A new feature adds a row to operations, and a new door a row to newDoors.
package model
