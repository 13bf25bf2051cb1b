// Package plot draws the results of benchmarks as lines.
package plot

import (
	"bytes"
	"fmt"
	"html"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"io"
	"math"
	"strconv"

	"golang.org/x/image/font"
	"golang.org/x/image/font/gofont/goregular"
	"golang.org/x/image/font/opentype"
	"golang.org/x/image/math/fixed"
	"golang.org/x/image/vector"
)

// Point is one measurement.
type Point struct {
	X, Y  float64
	Label string // for example "ef 80"; only drawn if the plot has a single series
}

// Series contains the points of one engine. They are connected in the given order.
type Series struct {
	Name   string
	Points []Point
}

// Plot is a diagram with a line for each series. This package draws it itself, because the chart
// libraries for Go bring code for fonts, PDF and LaTeX with them.
type Plot struct {
	Title  string
	X, Y   Axis
	Series []Series
}

// Axis describes an axis. Its range follows from the points.
type Axis struct {
	Label string
	Log   bool // logarithmic; all values must be positive
}

// Recall returns a plot of the queries per second (Y) against their recall (X).
func Recall(title string, series ...Series) *Plot {
	return &Plot{Title: title, X: Axis{Label: "recall"}, Y: Axis{Label: "queries/s", Log: true}, Series: series}
}

// Sizes and margins of a plot, in pixels of the SVG image. A PNG image has plotScale times as many
// pixels in each direction.
const (
	plotWidth, plotHeight  = 720, 440
	plotLeft, plotRight    = 80, 30
	plotTop, plotBottom    = 50, 60
	plotTicksMax           = 10
	plotInnerW, plotInnerH = plotWidth - plotLeft - plotRight, plotHeight - plotTop - plotBottom
	plotLegendLine         = 18
	plotLegendWidth        = 280
	plotSpanMin            = 0.01 // a single point, or equal ones, still get a linear axis
	plotFontSize           = 12
	plotLineWidth          = 2
	plotDot                = 4 // radius; smaller if there are several series
	plotScale              = 2
)

var (
	plotGrid = color.RGBA{0xdd, 0xdd, 0xdd, 0xff}
	plotInk  = color.RGBA{0, 0, 0, 0xff}

	// Most people with a color vision deficiency can tell plotColors apart too. Most of them are
	// from the palette of Okabe and Ito.
	plotColors = []color.RGBA{
		{0x1f, 0x6f, 0xeb, 0xff}, {0xd5, 0x5e, 0x00, 0xff}, {0x00, 0x9e, 0x73, 0xff}, {0x56, 0xb4, 0xe9, 0xff},
		{0xcc, 0x79, 0xa7, 0xff}, {0xe6, 0x9f, 0x00, 0xff}, {0x55, 0x55, 0x55, 0xff}, {0x8b, 0x5a, 0x2b, 0xff},
	}
)

// anchor says which part of a text is at its position.
type anchor string

const (
	anchorStart  anchor = "start"
	anchorMiddle anchor = "middle"
	anchorEnd    anchor = "end"
)

type pixel struct{ x, y float64 }

// canvas draws the parts of a plot.
type canvas interface {
	line(points []pixel, width float64, c color.RGBA)
	dot(at pixel, radius float64, c color.RGBA)
	text(at pixel, a anchor, s string)
}

// WriteSVG writes the plot as an SVG image.
func (p *Plot) WriteSVG(w io.Writer) error {
	var c svgCanvas
	fmt.Fprintf(&c.b, "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"%d\" height=\"%d\" viewBox=\"0 0 %[1]d %[2]d\""+
		" font-family=\"sans-serif\" font-size=\"%[3]d\">\n", plotWidth, plotHeight, plotFontSize)
	fmt.Fprintf(&c.b, "<rect width=\"100%%\" height=\"100%%\" fill=\"white\"/>\n")
	if err := p.draw(&c); err != nil {
		return err
	}
	c.b.WriteString("</svg>\n")
	_, err := w.Write(c.b.Bytes())
	return err
}

// WritePNG writes the plot as a PNG image.
func (p *Plot) WritePNG(w io.Writer) error {
	c, err := newPNGCanvas()
	if err != nil {
		return err
	}
	if err := p.draw(c); err != nil {
		return err
	}
	return png.Encode(w, c.image)
}

func (p *Plot) draw(c canvas) error {
	axes, err := p.axes()
	if err != nil {
		return err
	}
	c.text(pixel{plotWidth / 2, plotTop / 2}, anchorMiddle, p.Title)
	axes.draw(c)
	for i, s := range p.Series {
		ink := plotColors[i%len(plotColors)]
		line := make([]pixel, len(s.Points))
		for j, point := range s.Points {
			line[j] = pixel{axes.x(point.X), axes.y(point.Y)}
		}
		c.line(line, plotLineWidth, ink)
		for j, at := range line {
			if len(p.Series) > 1 {
				c.dot(at, plotDot-1, ink)
				continue
			}
			c.dot(at, plotDot, ink)
			c.text(pixel{at.x - 8, at.y + 16}, anchorEnd, s.Points[j].Label)
		}
	}
	if len(p.Series) > 1 {
		p.drawLegend(c)
	}
	return nil
}

// drawLegend draws the legend into the lower corner that the curves leave free: the right one if
// they rise, and otherwise the left one.
func (p *Plot) drawLegend(c canvas) {
	x, y := float64(plotLeft), float64(plotTop+plotInnerH-plotLegendLine*len(p.Series))
	if points := p.Series[0].Points; points[0].Y < points[len(points)-1].Y {
		x += plotInnerW - plotLegendWidth
	}
	for i, s := range p.Series {
		ink := plotColors[i%len(plotColors)]
		at := y + float64(i)*plotLegendLine
		c.line([]pixel{{x + 12, at}, {x + 36, at}}, plotLineWidth, ink)
		c.dot(pixel{x + 24, at}, plotDot-1, ink)
		c.text(pixel{x + 44, at + 4}, anchorStart, s.Name)
	}
}

// A ruler is an Axis with its ticks. The first and the last tick are its ends.
type ruler struct {
	Axis
	ticks []float64
}

// newRuler returns a ruler with round ticks that covers all values. There must be at least one.
func newRuler(a Axis, values []float64) (ruler, error) {
	r := ruler{Axis: a}
	low, high := math.Inf(1), math.Inf(-1)
	for _, v := range values {
		if !(math.Abs(v) < math.MaxFloat32) || a.Log && v <= 0 {
			return r, fmt.Errorf("plot: %v %s cannot be drawn", v, a.Label)
		}
		low, high = min(low, v), max(high, v)
	}
	if !a.Log {
		step := roundStep(max(high-low, plotSpanMin))
		first := math.Floor(low / step)
		for i := range 1 + max(1, int(math.Ceil(high/step)-first)) {
			r.ticks = append(r.ticks, (first+float64(i))*step)
		}
		return r, nil
	}
	first := math.Floor(math.Log10(low))
	last := max(math.Ceil(math.Log10(high)), first+1)
	for decade := first; decade < last; decade++ {
		power := math.Pow(10, decade)
		r.ticks = append(r.ticks, power, 2*power, 5*power)
	}
	r.ticks = append(r.ticks, math.Pow(10, last))
	return r, nil
}

// roundStep returns the smallest round distance between ticks that divides span into at most
// plotTicksMax parts.
func roundStep(span float64) float64 {
	for step := 0.001; ; step *= 10 {
		for _, s := range [...]float64{step, 2 * step, 5 * step} {
			if span/s <= plotTicksMax {
				return s
			}
		}
	}
}

// share returns where a value lies between the ends of the ruler, from 0 to 1.
func (r *ruler) share(v float64) float64 {
	low, high := r.ticks[0], r.ticks[len(r.ticks)-1]
	if r.Log {
		return math.Log(v/low) / math.Log(high/low)
	}
	return (v - low) / (high - low)
}

// plotAxes turns values into pixels.
type plotAxes struct{ horizontal, vertical ruler }

func (p *Plot) axes() (a plotAxes, err error) {
	if len(p.Series) == 0 {
		return a, fmt.Errorf("plot: there is nothing to draw")
	}
	var xs, ys []float64
	for _, s := range p.Series {
		if len(s.Points) == 0 {
			return a, fmt.Errorf("plot: %q has no points", s.Name)
		}
		for _, point := range s.Points {
			xs, ys = append(xs, point.X), append(ys, point.Y)
		}
	}
	if a.horizontal, err = newRuler(p.X, xs); err != nil {
		return a, err
	}
	a.vertical, err = newRuler(p.Y, ys)
	return a, err
}

func (a *plotAxes) x(v float64) float64 { return plotLeft + a.horizontal.share(v)*plotInnerW }

func (a *plotAxes) y(v float64) float64 { return plotTop + (1-a.vertical.share(v))*plotInnerH }

func (a *plotAxes) draw(c canvas) {
	// The precision of float32 hides the rounding errors of the ticks.
	label := func(tick float64) string { return strconv.FormatFloat(tick, 'f', -1, 32) }
	c.text(pixel{plotLeft + plotInnerW/2, plotHeight - 16}, anchorMiddle, a.horizontal.Label)
	c.text(pixel{plotLeft, plotTop - 10}, anchorEnd, a.vertical.Label)
	for _, tick := range a.horizontal.ticks {
		x := a.x(tick)
		c.line([]pixel{{x, plotTop}, {x, plotTop + plotInnerH}}, 1, plotGrid)
		c.text(pixel{x, plotTop + plotInnerH + 18}, anchorMiddle, label(tick))
	}
	for _, tick := range a.vertical.ticks {
		y := a.y(tick)
		c.line([]pixel{{plotLeft, y}, {plotLeft + plotInnerW, y}}, 1, plotGrid)
		c.text(pixel{plotLeft - 6, y + 4}, anchorEnd, label(tick))
	}
}

type svgCanvas struct{ b bytes.Buffer }

func svgColor(c color.RGBA) string { return fmt.Sprintf("#%02x%02x%02x", c.R, c.G, c.B) }

func (s *svgCanvas) line(points []pixel, width float64, c color.RGBA) {
	fmt.Fprintf(&s.b, "<polyline fill=\"none\" stroke-width=\"%g\" stroke=\"%s\" points=\"", width, svgColor(c))
	for i, p := range points {
		if i > 0 {
			s.b.WriteByte(' ')
		}
		fmt.Fprintf(&s.b, "%.1f,%.1f", p.x, p.y)
	}
	s.b.WriteString("\"/>\n")
}

func (s *svgCanvas) dot(at pixel, radius float64, c color.RGBA) {
	fmt.Fprintf(&s.b, "<circle cx=\"%.1f\" cy=\"%.1f\" r=\"%g\" fill=\"%s\"/>\n", at.x, at.y, radius, svgColor(c))
}

func (s *svgCanvas) text(at pixel, a anchor, text string) {
	fmt.Fprintf(&s.b, "<text x=\"%.1f\" y=\"%.1f\" text-anchor=\"%s\">%s</text>\n", at.x, at.y, a, html.EscapeString(text))
}

// pngCanvas draws on an image with plotScale times the size, with smooth edges.
type pngCanvas struct {
	image *image.RGBA
	face  font.Face
	shape *vector.Rasterizer
}

func newPNGCanvas() (*pngCanvas, error) {
	parsed, err := opentype.Parse(goregular.TTF)
	if err != nil {
		return nil, fmt.Errorf("plot: %w", err)
	}
	const dotsPerInch = 72 // so that one point is one pixel
	face, err := opentype.NewFace(parsed, &opentype.FaceOptions{Size: plotFontSize * plotScale, DPI: dotsPerInch})
	if err != nil {
		return nil, fmt.Errorf("plot: %w", err)
	}
	c := &pngCanvas{image: image.NewRGBA(image.Rect(0, 0, plotWidth*plotScale, plotHeight*plotScale)), face: face}
	c.shape = vector.NewRasterizer(plotWidth*plotScale, plotHeight*plotScale)
	draw.Draw(c.image, c.image.Bounds(), image.White, image.Point{}, draw.Src)
	return c, nil
}

func (p *pngCanvas) moveTo(at pixel) {
	p.shape.MoveTo(float32(at.x*plotScale), float32(at.y*plotScale))
}
func (p *pngCanvas) lineTo(at pixel) {
	p.shape.LineTo(float32(at.x*plotScale), float32(at.y*plotScale))
}

// fill fills the shape that was outlined since the last call.
func (p *pngCanvas) fill(c color.RGBA) {
	p.shape.ClosePath()
	p.shape.Draw(p.image, p.image.Bounds(), image.NewUniform(c), image.Point{})
	p.shape.Reset(plotWidth*plotScale, plotHeight*plotScale)
}

// line draws a rectangle for each segment, and a disc at each corner.
func (p *pngCanvas) line(points []pixel, width float64, c color.RGBA) {
	for i := 1; i < len(points); i++ {
		a, b := points[i-1], points[i]
		length := math.Hypot(b.x-a.x, b.y-a.y)
		if length == 0 {
			continue
		}
		dx, dy := (b.y-a.y)/length*width/2, (a.x-b.x)/length*width/2 // perpendicular to the line, with half its width
		p.moveTo(pixel{a.x + dx, a.y + dy})
		p.lineTo(pixel{b.x + dx, b.y + dy})
		p.lineTo(pixel{b.x - dx, b.y - dy})
		p.lineTo(pixel{a.x - dx, a.y - dy})
		p.fill(c)
		if i > 1 {
			p.dot(a, width/2, c)
		}
	}
}

func (p *pngCanvas) dot(at pixel, radius float64, c color.RGBA) {
	const corners = 32
	p.moveTo(pixel{at.x + radius, at.y})
	for i := 1; i < corners; i++ {
		sin, cos := math.Sincos(2 * math.Pi * float64(i) / corners)
		p.lineTo(pixel{at.x + radius*cos, at.y + radius*sin})
	}
	p.fill(c)
}

func (p *pngCanvas) text(at pixel, a anchor, s string) {
	d := font.Drawer{Dst: p.image, Src: image.NewUniform(plotInk), Face: p.face,
		Dot: fixed.Point26_6{X: fixed.Int26_6(at.x * plotScale * 64), Y: fixed.Int26_6(at.y * plotScale * 64)}}
	switch a {
	case anchorMiddle:
		d.Dot.X -= d.MeasureString(s) / 2
	case anchorEnd:
		d.Dot.X -= d.MeasureString(s)
	}
	d.DrawString(s)
}
