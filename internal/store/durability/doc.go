// Package durability estimates the probability that a set of copies loses data within a year, from failure and
// repair rates. docs/internals/promises.md has the formulae, their assumptions and their limits.
//
// Each copy is first reduced to its failure modes (mode.go). Evaluate then computes how often all copies lack
// the same segment at once, and Combine adds up several policies without counting a shared cause twice.
//
// The package owns the Markov chains and the model. It must not know how the parameters are measured or the
// result is shown. It uses no I/O, clock or randomness, and all functions may be called concurrently.
//
// Times are in years of 365.25 days, rates per year, sizes in bytes, unless a
// name says otherwise.
package durability
