// Package sdk has no code. Its directories hold the Java and Python clients, and its tests run
// their test suites against real clusters: see make test-java, test-spark and test-python.
package sdk
