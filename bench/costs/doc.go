// Package costs has no code. Its test counts what each basic operation costs on a real cluster, and
// compares that with the tables in docs/reference/costs.md. That page defines the rows and columns.
//
// The test sees the servers only from outside: through their metrics, their system calls, and the
// requests that reach the store.
package costs
