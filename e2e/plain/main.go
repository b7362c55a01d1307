// Command plain does nothing. Its import path was released, so scripts that run it keep working.
//
// Deprecated: Use "make lint".
package main

import "fmt"

func main() {
	fmt.Println(`plain is deprecated and checks nothing; use "make lint"`)
}
