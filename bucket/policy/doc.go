// Package policy determines the limits of a request and their keys. It reads the rules from YAML. It uses no network,
// opens no files and reads no clock.
//
// This package is for building servers. Applications use transport/noria.
//
// The manual describes the file: [the policy] has every field, and [keys and conditions] has the parts of keys and the
// variables of conditions. Editors can use noria.schema.json, which is next to this package.
//
// [Parse] returns a [Policy], or all errors of the file at once. [Policy.Doubts] returns its probable mistakes.
// [Policy.Route] finds the route of a request, and [Route.Meet] collects the limits that apply to it, each with its key
// and its amount. [Fields] lists the fields of the file.
//
// [the policy]: https://github.com/noriahq/noria/blob/main/docs/reference/policy.md
// [keys and conditions]: https://github.com/noriahq/noria/blob/main/docs/reference/conditions.md
package policy
