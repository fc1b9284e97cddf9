// Package overload keeps a server useful when it is offered more than it can do, or when something
// that it depends on hangs. Masters, workers and gateways use it. It knows nothing of their
// protocols.
//
//   - A Gate shares a server's CPU among users, and makes the excess wait outside the run queue.
//   - A Bulkhead shares a pool among keys, such as under stores, so that no key can exhaust it.
//
// docs/design/namespace.md explains the design.
package overload
