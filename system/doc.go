// Package system is the root of Forebay's production code. It contains only the tests that enforce
// the layering of packages and the use of package host.
//
// ARCHITECTURE.md, at the root of the repository, describes the design and where to start reading.
package system
