package callers

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"iter"
	"slices"
)

// An Export is a Report that builds rows as it writes them, to save memory. It is not safe for
// concurrent use.
type Export struct {
	head     Report // without rows
	reporter *reporter
	rows     []*reportRow
}

// Report lists a limit's keys that have usage. Each call scans the whole cluster, and calls are
// serialized. Memory is proportional to the page. Errors wrap ErrRequest or cluster.ErrNotReady, or
// are ctx's.
func (s *Service) Report(ctx context.Context, q ReportQuery) (Report, error) {
	e, err := s.Export(ctx, q)
	if err != nil {
		return Report{}, err
	}
	r := e.head
	r.Rows = slices.AppendSeq(make([]LimitUsage, 0, len(e.rows)), e.usages())
	return r, nil
}

// Head returns the Report without its rows.
func (e *Export) Head() *Report { return &e.head }

func (e *Export) usages() iter.Seq[LimitUsage] {
	return func(yield func(LimitUsage) bool) {
		for _, k := range e.rows {
			if !yield(e.reporter.usageOf(k)) {
				return
			}
		}
	}
}

// WriteCSV is Report.WriteCSV.
func (e *Export) WriteCSV(w io.Writer) error {
	return e.head.writeCSV(w, e.usages(), slices.ContainsFunc(e.rows, (*reportRow).hasPenalty))
}

// WriteJSON is Report.WriteJSON.
func (e *Export) WriteJSON(w io.Writer) error { return e.head.writeJSON(w, e.usages()) }

// writeJSON streams r and rows as one line.
func (r *Report) writeJSON(w io.Writer, rows iter.Seq[LimitUsage]) error {
	head, err := json.Marshal(reportJSON{r, []*usageJSON{}})
	if err != nil {
		return err
	}
	const end = "]}" // the rows are the last field
	out, separator := bufio.NewWriterSize(w, 32<<10), ""
	_, _ = out.Write(bytes.TrimSuffix(head, []byte(end))) // later writes repeat an error
	for u := range rows {
		row, err := json.Marshal(u.jsonForm())
		if err != nil {
			return err
		}
		_, _ = out.WriteString(separator)
		if _, err := out.Write(row); err != nil {
			return err
		}
		separator = ","
	}
	_, _ = out.WriteString(end + "\n")
	return out.Flush()
}
