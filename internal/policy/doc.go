// Package policy determines the limits of a request and their keys from YAML rules. It does no I/O
// and reads no clock.
//
// The manual describes [the policy] and its [keys and conditions]. Editors can use
// docs/reference/noria.schema.json.
//
// [Parse] returns a [Policy] or all errors in the file. [Policy.Warnings] returns warnings.
// [Policy.Routing] finds a request's routes, and [Route.Meet] collects the applicable limits with
// their keys and amounts, such as 100/s. [Fields] lists the file's fields.
//
// [the policy]: https://github.com/noriahq/noria/blob/main/docs/reference/policy.md
// [keys and conditions]: https://github.com/noriahq/noria/blob/main/docs/reference/conditions.md
package policy
