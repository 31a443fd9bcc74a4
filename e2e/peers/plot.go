// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"fmt"
	"math"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// Sizes of a plot, in pixels.
const (
	plotWidth  = 760
	plotLeft   = 170 // start of the axis, right of the row labels
	plotRight  = 730
	plotTop    = 64
	plotLine   = 13 // of one system
	plotMargin = 12 // between two rows
)

// colours of the systems. They stay distinct on white and on black, and with red-green colour blindness.
var colours = []string{"#1a85d6", "#d9601a", "#c99a00", "#a765c4"}

// plot draws the seconds of a table: a line for each system, a dot for each round, and a bar at the median.
func (r *Run) plot(name, title string) string {
	systems, rows := r.systems(), r.rows(name)
	bottom := plotTop + len(rows)*(len(systems)*plotLine+plotMargin)
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">
<title>%s</title>
<style>
.paper { fill: #fff } text { fill: #222 } .axis { stroke: #ccc }
@media (prefers-color-scheme: dark) { .paper { fill: #14181d } text { fill: #ddd } .axis { stroke: #444 } }
</style>
<rect class="paper" width="100%%" height="100%%" rx="6"/>
<text x="12" y="22" font-size="14" font-weight="bold">%[3]s</text>
`, plotWidth, bottom+26, title)
	for i, s := range systems {
		x := 12 + i*150
		fmt.Fprintf(&b, "<circle cx=\"%d\" cy=\"40\" r=\"4\" fill=\"%s\"/><text x=\"%d\" y=\"44\">%s</text>\n", x+4, colours[i%len(colours)], x+13, s)
	}
	for _, t := range ticks {
		fmt.Fprintf(&b, "<path class=\"axis\" d=\"M%.0f %d V%d\"/><text x=\"%.0[1]f\" y=\"%[4]d\" text-anchor=\"middle\">%[5]v</text>\n",
			position(t), plotTop-8, bottom, bottom+16, t)
	}
	for i, row := range rows {
		y := plotTop + i*(len(systems)*plotLine+plotMargin)
		fmt.Fprintf(&b, "<text x=\"12\" y=\"%d\">%s</text>\n", y+len(systems)*plotLine/2+4, row)
		for j, s := range systems {
			list := r.values(name, row, s)
			if len(list) == 0 {
				continue
			}
			middle, colour := y+j*plotLine+plotLine/2, colours[j%len(colours)]
			fmt.Fprintf(&b, "<g fill=\"%s\"><rect x=\"%.1f\" y=\"%d\" width=\"3\" height=\"12\"/>", colour, position(stats.Median(list))-1.5, middle-6)
			for _, v := range list {
				fmt.Fprintf(&b, "<circle cx=\"%.1f\" cy=\"%d\" r=\"3\"/>", position(v), middle)
			}
			b.WriteString("</g>\n")
		}
	}
	return b.String() + "</svg>\n"
}

// ticks are the seconds that the axis names.
var ticks = []float64{0.1, 0.3, 1, 3, 10, 30, 100}

// position is where a time lies on the axis, which is logarithmic.
func position(seconds float64) float64 {
	from, to := ticks[0], Limit.Seconds()
	part := math.Log(min(max(seconds, from), to)/from) / math.Log(to/from)
	return plotLeft + part*(plotRight-plotLeft)
}
