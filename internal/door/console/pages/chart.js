// Lines over time, as one SVG.
import { h, when } from './dom.js'

/** @typedef {{ name: string, values: (number | null)[] }} Series */

const width = 600,
  height = 140,
  left = 0,
  bottom = 16

// chart draws series of one unit: [{name, values}], where null is a time of which nothing is known.
/**
 * @param {{ start: number, every: number, series: Series[], write(v: number | null): string, top?: number }} lines
 */
export function chart({ start, every, series, write, top = 0 }) {
  const n = Math.max(...series.map(s => s.values.length), 2)
  const most = nice(Math.max(top, ...series.flatMap(s => s.values.filter(v => v != null))))
  const x = (/** @type {number} */ i) => left + ((width - left) * i) / (n - 1),
    y = (/** @type {number} */ v) => (height - bottom) * (1 - v / most)
  /** @param {number} i */
  const at = i => when(new Date(start + i * every * 1000).toISOString())
  const legend = h('div.legend'),
    mark = h('line.grid', { y1: 0, y2: height - bottom, x1: -9, x2: -9 })
  /** @param {number} i */
  const tell = i =>
    legend.replaceChildren(
      ...series.map((s, k) => h('span.s' + k, h('b', '― '), `${s.name} ${write(s.values[i])}`)),
      h('span', i === n - 1 ? 'now' : at(i)),
    )
  /** @param {PointerEvent} e */
  const point = e => {
    const box = svg.getBoundingClientRect()
    const i = Math.max(
      0,
      Math.min(n - 1, Math.round(((((e.clientX - box.left) / box.width) * width - left) / (width - left)) * (n - 1))),
    )
    mark.setAttribute('x1', String(x(i)))
    mark.setAttribute('x2', String(x(i)))
    tell(i)
  }
  const svg = h(
    'svg.chart',
    {
      viewBox: `0 0 ${width} ${height}`,
      preserveAspectRatio: 'none',
      role: 'img',
      'aria-label': series.map(s => s.name).join(', '),
      onpointermove: point,
      onpointerleave: () => {
        mark.setAttribute('x1', '-9')
        mark.setAttribute('x2', '-9')
        tell(n - 1)
      },
    },
    [0, 0.5, 1].map(f => [h('line.grid', { x1: left, x2: width, y1: y(most * f), y2: y(most * f) })]),
    mark,
    series.flatMap((s, k) =>
      pieces(s.values).map(p =>
        h('polyline.s' + k + (p[0] === p[1] ? '.dot' : ''), {
          points: p.map(([i, v]) => `${x(i).toFixed(1)},${y(v).toFixed(1)}`).join(' '),
        }),
      ),
    ),
  )
  const marks = h('div.scale', h('small', write(most)), h('small', write(most / 2)), h('small', write(0)))
  tell(n - 1)
  return h('div', h('div.plot', marks, svg), h('div.ends', h('small', at(0)), h('small', 'now')), legend)
}

// pieces are the parts of a line between times of which nothing is known.
/** @param {Series['values']} values */
function pieces(values) {
  /** @type {number[][][]} */
  const out = []
  values.forEach((v, i) => {
    if (v == null) return
    if (i === 0 || values[i - 1] == null) out.push([])
    out.at(-1)?.push([i, v])
  })
  return out.map(p => (p.length === 1 ? [p[0], p[0]] : p))
}

// nice is a round number that is not less.
/** @param {number} v */
function nice(v) {
  if (!(v > 0)) return 1
  const unit = 2 ** Math.floor(Math.log2(v))
  return [1, 1.25, 1.5, 1.75, 2].map(f => f * unit).find(r => r >= v) ?? v
}
