package evaluate

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
)

// String returns the report as tables: the guarantees, the costs, and the costs with
// fencing tokens. Below them it names the differences that may be noise, the Lockers that had
// no peer, and those that failed.
func (r *Report) String() string {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	server := ""
	if len(r.Options.Servers) > 0 {
		server = "SERVER"
	}
	fmt.Fprintln(t, "\tTOKENS\tENDS BY\tORDER\tSURVIVES\t"+server)
	for _, x := range r.Results {
		if !x.wasOpen() {
			fmt.Fprintf(t, "%s\t-\t-\t-\t-\t%s\n", x.Name, r.Options.Servers[x.Name])
			continue
		}
		g, order := x.Guarantees, "none"
		if g.FIFO {
			order = "FIFO"
		}
		fmt.Fprintf(t, "%s\t%v\t%v\t%s\t%v\t%s\n", x.Name, g.Fencing, g.Ends, order, g.Survives, r.Options.Servers[x.Name])
	}
	_ = t.Flush() // into memory
	t = tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(t, "\n\tp50\tp99\t%d callers/s\thand-off\tone name/s\tJain\tlongest wait\trecovery\tTTL\t\n", r.Options.Callers)
	for _, x := range r.Results {
		ttl := "-"
		if x.wasOpen() {
			ttl = x.TTL.String()
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t\n", x.Name, short(x.P50), short(x.P99), count(x.Many), short(x.HandOff),
			count(x.OneName), ratio(x.Jain), short(x.LongestOne), short(x.Recovery), ttl)
	}
	for _, x := range r.Results {
		if x.TokenP50 > 0 {
			fmt.Fprintf(t, "%s+token\t%s\t%s\t%s\t\n", x.Name, short(x.TokenP50), short(x.TokenP99), count(x.TokenMany))
		}
	}
	_ = t.Flush()
	fmt.Fprintf(&b, "\nOnly rows with +token ask for fencing tokens. Measured on %s.\n", r.Host)
	b.WriteString(r.SpreadNote())
	if names := r.withoutPeer(); len(names) > 0 {
		fmt.Fprintf(&b, "No peer for %s: hand-off, one name/s, Jain and longest wait were measured within one Locker.\n"+
			"They can be far worse between processes. To measure that, put a second Locker in Options.Peers.\n", strings.Join(names, ", "))
	}
	for _, x := range r.Results {
		if x.Failed != nil {
			fmt.Fprintf(&b, "%s failed: %v\n", x.Name, x.Failed)
		}
	}
	return b.String()
}

// wasOpen reports whether the Guarantees are known.
func (r *Result) wasOpen() bool { return r.Failed == nil || r.Guarantees.MaxTTL > 0 }

func (r *Report) withoutPeer() (names []string) {
	for _, x := range r.Results {
		if r.Options.Peers[x.Name] == nil && x.wasOpen() {
			names = append(names, x.Name)
		}
	}
	return names
}

// Write writes [Report.String] to w.
func (r *Report) Write(w io.Writer) error {
	_, err := io.WriteString(w, r.String())
	return err
}

// short is a duration with three digits, and "-" for none.
func short(d time.Duration) string {
	switch {
	case d == 0:
		return "-"
	case d < time.Microsecond:
		return d.String()
	case d < time.Millisecond:
		return fmt.Sprintf("%dµs", d.Microseconds())
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%.2fms", d.Seconds()*1e3)
	case d < time.Second:
		return fmt.Sprintf("%.0fms", d.Seconds()*1e3)
	}
	return fmt.Sprintf("%.1fs", d.Seconds())
}

func count(n float64) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f", n)
}

func ratio(n float64) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", n)
}
