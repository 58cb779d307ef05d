// Package settings keeps the shared settings of a store: the keys of the configuration that all its nodes
// must agree on.
//
// It owns their sealed record in the metadata, which of them a node gets, a node's cached copy, the test
// whether a node can honour them, and which differences between nodes would strand clients. Package
// core/config says what the keys are, and how they combine with a node's own; package leader sends them.
//
// It must not know how a door opens: doors follow the config.Live of a Node.
package settings
