// Package sites runs two servers or clusters, of which one follows a volume of the other, and
// compares what they hold while they are killed, cut off from each other, or full.
//
// It owns: what can be seen of a volume, as text to compare, and a program that
// changes one in every way there is. It must not know how a volume travels.
package sites
