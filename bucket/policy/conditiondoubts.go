package policy

import (
	"fmt"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/types"
)

// doubtConditions returns warnings about conditions that cannot be true, and so switch their limit off.
func (p *Policy) doubtConditions() (all []string) {
	for _, l := range p.Limits {
		if l.when == nil {
			continue
		}
		if got, _, _ := l.when.program.Eval(cel.NoVars()); got == types.False {
			all = append(all, fmt.Sprintf("the condition of limit %s is never true, so the limit applies to no request", l.Name))
		}
	}
	return all
}
