// Draws the series of the long run as one SVG file, with a panel for each metric.

package main

import (
	"bytes"
	"os"
	"slices"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

const (
	chartWidth  = 28 * vg.Centimeter
	panelHeight = 6 * vg.Centimeter
	// More points would only make the file larger.
	linePointsMax = 2000
)

func drawChart(path string, all []*series) error {
	end := time.Minute
	for _, s := range all {
		end = max(end, s.points[len(s.points)-1].time)
	}
	var panels [][]*plot.Plot
	for _, m := range allMetrics {
		panel, err := newPanel(m, all)
		if err != nil {
			return err
		}
		// The legend needs room beside the lines.
		panel.X.Min, panel.X.Max = 0, 1.15*end.Minutes()
		panels = append(panels, []*plot.Plot{panel})
	}
	canvas := vgsvg.New(chartWidth, panelHeight*vg.Length(len(panels)))
	tiles := plot.Align(panels, draw.Tiles{Rows: len(panels), Cols: 1}, draw.New(canvas))
	for i, row := range panels {
		row[0].Draw(tiles[i][0])
	}
	var text bytes.Buffer
	if _, err := canvas.WriteTo(&text); err != nil {
		return err
	}
	return os.WriteFile(path, text.Bytes(), 0o644)
}

// Each series is a line of its own, in the colour of its source.
func newPanel(m metric, all []*series) (*plot.Plot, error) {
	panel := plot.New()
	panel.Title.Text, panel.X.Label.Text, panel.Y.Label.Text = m.name, "minutes", m.unit
	panel.Y.Min, panel.Y.Max = 0, 1
	panel.Legend.Top = true
	panel.Add(plotter.NewGrid())
	var sources []string
	for _, s := range all {
		if s.metric != m {
			continue
		}
		var points plotter.XYs
		for chunk := range slices.Chunk(s.points, 1+len(s.points)/linePointsMax) {
			points = append(points, plotter.XY{X: chunk[0].time.Minutes(), Y: chunk[0].value})
		}
		line, err := plotter.NewLine(points)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(sources, s.source) {
			sources = append(sources, s.source)
			panel.Legend.Add(s.source, line)
		}
		line.Color = plotutil.Color(slices.Index(sources, s.source))
		panel.Add(line)
	}
	return panel, nil
}
