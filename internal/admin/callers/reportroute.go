package callers

import (
	"context"
	"fmt"
	"mime"
	"net/http"

	"github.com/noriahq/noria/internal/policy/strict"
)

// serveReport responds with the keys of a limit, as JSON or CSV.
func (s router) serveReport(w http.ResponseWriter, r *http.Request) {
	q, isCSV, err := readReportQuery(r)
	if err != nil {
		s.respond(w, r, nil, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	export, err := s.service.Export(ctx, q)
	if err == nil && isCSV { // CSV cannot carry the notes
		err = export.Head().Err()
	}
	if err != nil {
		s.respond(w, r, nil, err)
		return
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	if !isCSV {
		w.Header().Set("Content-Type", "application/json")
		_ = export.WriteJSON(w) // the client disconnected
		return
	}
	name := fmt.Sprintf("usage-%s-%s.csv", export.Head().Limit, export.Head().Period)
	w.Header().Set("Content-Type", "text/csv; charset=utf-8")
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	_ = export.WriteCSV(w) // the client disconnected
}

func readReportQuery(r *http.Request) (q ReportQuery, isCSV bool, _ error) {
	v, err := readQuery(r, []string{"limit", "for", "org", "search", "period", "sort", "after", "most", "format"})
	if err != nil {
		return q, false, err
	}
	q = ReportQuery{
		Limit: v.Get("limit"), Org: v.Get("org"), Search: v.Get("search"), Period: v.Get("period"),
		Sort: v.Get("sort"), After: v.Get("after"),
	}
	if q.Most, err = pageSize(v); err != nil {
		return q, false, err
	}
	switch format := v.Get("format"); {
	case format != "" && format != "json" && format != "csv":
		return q, false, fmt.Errorf("%w: format is %q, expected json or csv", ErrRequest, strict.Clip(format))
	case format == "csv" && (q.Most > 0 || q.After != ""):
		return q, false, fmt.Errorf("%w: a CSV file has all keys; remove most and after", ErrRequest)
	}
	q.For, err = selectedParts(v)
	return q, v.Get("format") == "csv", err
}
