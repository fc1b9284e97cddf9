package oracle

// Leaks checks that the resources in use are bounded after the workload ends and the cluster
// settles. The bounds can be generous, because a leak grows with the workload.
type Leaks struct{ Book *Book }

// Check reports a violation if more than bound resources are left.
func (o Leaks) Left(what string, left, bound int) {
	if left > bound {
		o.Book.Violation("leaks", "%d %s are left, want at most %d", left, what, bound)
	}
}
