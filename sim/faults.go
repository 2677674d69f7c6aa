package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/sim/model"
)

const (
	formAt    = "at DURATION KIND [NUMBER] [TARGET] [to|from TARGET] [by DURATION] [rate NUMBER] [for DURATION]"
	formEvery = "from DURATION until DURATION every DURATION KIND …"
)

// between returns the keyword that separates the two targets of a fault.
func between(kind model.FaultKind) string {
	if kind == model.Block {
		return "to"
	}
	return "from"
}

// FaultLine returns the syntax of a kind of fault, without the time.
func FaultLine(form model.FaultForm) string {
	line := string(form.Kind)
	if form.Count != "" {
		line += " NUMBER"
	}
	if form.Target {
		line += " TARGET"
	}
	if form.Other {
		line += " " + between(form.Kind) + " TARGET"
	}
	if form.By != "" {
		line += " by DURATION"
	}
	if form.Rate != "" {
		line += " rate NUMBER"
	}
	if form.Ends != "" {
		line += " [for DURATION]"
	}
	return line
}

func (p *parser) parseAt(r *reader) {
	p.parseFault(r, []time.Duration{r.duration(0)})
}

// parseEvery parses a repeated fault.
func (p *parser) parseEvery(r *reader) {
	from := r.duration(0)
	r.keyword("until")
	until := r.duration(0)
	r.keyword("every")
	every := r.duration(time.Millisecond)
	if r.err == nil && until < from {
		r.fail("the time from %s until %s is none", from, until)
	}
	if r.err == nil && int64((until-from)/every) > maxFaults {
		r.fail("that makes more than %d faults", maxFaults)
	}
	var times []time.Duration
	for at := from; r.err == nil && at <= until; at += every {
		times = append(times, at)
	}
	p.parseFault(r, times)
}

// parseFault parses a fault by the syntax of its kind, and schedules the fault at each of the given times.
func (p *parser) parseFault(r *reader, times []time.Duration) {
	f := model.Fault{Kind: model.FaultKind(r.word())}
	form, known := model.FormOf(f.Kind)
	if !known {
		kinds := make([]string, len(model.FaultForms))
		for i, form := range model.FaultForms {
			kinds[i] = string(form.Kind)
		}
		r.form = "one of " + strings.Join(kinds, ", ")
		r.failMeant(string(f.Kind), kinds, "%q is not a known fault or action", f.Kind)
		return
	}
	r.form = "at DURATION " + FaultLine(form)
	column := r.last.column
	if form.Count != "" {
		f.Count = r.number(1, map[model.FaultKind]int{model.Join: maxNodes, model.Overload: maxClients}[f.Kind])
	}
	if form.Target {
		column = r.nextColumn()
		f.Target = r.target()
	}
	if form.Other {
		r.keyword(between(f.Kind))
		f.Other = r.target()
	}
	r.details(&f, form)
	if f.Kind == model.Overload && r.err == nil && f.By > 0 && float64(f.Count)/f.By.Seconds() > maxWrites {
		r.fail("that makes more than %d writes a second", maxWrites)
	}
	if r.err != nil {
		return
	}
	s := p.scenario
	if len(s.Config.Faults)+len(times) > maxFaults {
		r.fail("that makes more than %d faults", maxFaults)
		return
	}
	for _, at := range times {
		f.At = at
		s.Config.Faults = append(s.Config.Faults, f)
	}
	// One mark covers all repetitions, which differ only in time. The mark has the last time, which must not be after the end of the run.
	m := mark{line: p.line, column: column, form: r.form, fault: f}
	if f.Kind == model.Join {
		m.joins = f.Count * len(times)
	}
	s.marks = append(s.marks, m)
}

// details reads the options that follow a fault's targets, in any order.
func (r *reader) details(f *model.Fault, form model.FaultForm) {
	var known []string
	for _, detail := range []struct {
		word  string
		taken bool
	}{{"by", form.By != ""}, {"rate", form.Rate != ""}, {"for", form.Ends != ""}} {
		if detail.taken {
			known = append(known, detail.word)
		}
	}
	for len(r.words) > 0 && r.err == nil {
		word := r.word()
		switch {
		case !slices.Contains(known, word):
			r.failMeant(word, known, "%q is too much", word)
		case word == "by" && f.Kind == model.Jump:
			f.By = r.duration(-longest)
		case word == "by":
			f.By = r.duration(shortest)
		case word == "rate":
			f.Rate = r.rate()
		default:
			f.For = r.duration(shortest)
		}
	}
}

func (r *reader) nextColumn() int {
	if len(r.words) == 0 {
		return r.last.column
	}
	return r.words[0].column
}

// target reads n1, n1,n2, all, zone a, shard 2, leader 2, primary db or backup db. A space may follow a comma.
func (r *reader) target() string {
	text := r.word()
	for strings.HasSuffix(text, ",") && r.err == nil {
		text += r.word()
	}
	switch text {
	case "zone", "shard", "leader", "primary", "backup":
		return text + " " + r.word()
	}
	return text
}

// FaultText formats a fault as in a scenario file, without the leading "at DURATION".
func FaultText(f model.Fault) string {
	form, _ := model.FormOf(f.Kind)
	var b strings.Builder
	b.WriteString(string(f.Kind))
	if form.Count != "" {
		fmt.Fprintf(&b, " %d", f.Count)
	}
	if form.Target {
		b.WriteString(" " + f.Target)
	}
	if form.Other {
		b.WriteString(" " + between(f.Kind) + " " + f.Other)
	}
	if form.By != "" {
		b.WriteString(" by " + f.By.String())
	}
	if form.Rate != "" {
		b.WriteString(" rate " + strconv.FormatFloat(f.Rate, 'g', -1, 64))
	}
	if f.For > 0 {
		b.WriteString(" for " + f.For.String())
	}
	return b.String()
}
