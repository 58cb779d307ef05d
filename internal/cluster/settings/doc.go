// Package settings manages the shared settings of a store: the configuration keys that all its nodes must agree
// on.
//
// It stores them encrypted in the metadata, selects the subset that each node receives, caches that on the node,
// checks whether a node can honour them, and reports differences between nodes that would break clients. Package
// core/config defines the keys and how they combine with a node's own; package leader distributes them.
//
// It must not know how a door opens: doors follow the config.Live of a Node.
package settings
