// Package gubernatorpb has the messages of Gubernator's public API, pb.gubernator.V1, generated from gubernator.proto. That
// file was written anew, with Gubernator's names, numbers and types, so that Gubernator's clients understand it.
//
// This package is for building servers. Applications use transport/noria.
//
// A program cannot link this package and Gubernator's own Go package together: both register the same names.
package gubernatorpb
