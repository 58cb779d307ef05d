// What happens, now and over the last days: calls, clients, jobs, news.
import { h, put, bytes, seconds, section, table, tabs, time, sh, command } from './dom.js'
import { get, post, mayAdmin } from './api.js'
import { every } from './page.js'
import { ask, attempt, toast } from './ask.js'
import { chart } from './chart.js'
import { news, progress } from './safety.js'

const spans = [
  ['1', 'Last hour'],
  ['24', 'Last day'],
  ['720', 'Last month'],
]
/** @param {number | null} v */
const perSecond = v => (v == null ? '–' : bytes(v) + '/s')
/** @param {number | null} v */
const calls = v => (v == null ? '–' : (v < 10 ? v.toFixed(1) : Math.round(v).toLocaleString('en')) + '/s')
/** @param {number | null} v */
const share = v => (v == null ? '–' : Math.round(v * 100) + ' %')

/** @type {[title: string, write: (v: number | null) => string, series: string[][], top?: number][]} */
const graphs = [
  [
    'Throughput',
    perSecond,
    [
      ['read_bytes', 'read'],
      ['write_bytes', 'written'],
    ],
    1 << 20,
  ],
  [
    'Calls',
    calls,
    [
      ['read_calls', 'reads'],
      ['write_calls', 'writes'],
      ['file_calls', 'others'],
    ],
  ],
  [
    'Read latency',
    seconds,
    [
      ['read_median_seconds', 'median'],
      ['read_slow_seconds', '99 of 100'],
    ],
  ],
  [
    'Write latency',
    seconds,
    [
      ['write_median_seconds', 'median'],
      ['write_slow_seconds', '99 of 100'],
    ],
  ],
  ['Reads from memory', share, [['cache_share', 'found there']], 1],
  ['Requests to buckets', calls, [['bucket_requests', 'requests']]],
  [
    'Not on all drives yet',
    bytes,
    [
      ['pending_bytes', 'pending copies'],
      ['dirty_bytes', 'in memory'],
    ],
    1 << 20,
  ],
  [
    'Stored',
    bytes,
    [
      ['stored_bytes', 'in all'],
      ['endangered_bytes', 'with too few copies'],
    ],
  ],
]

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const hours = spans.some(([s]) => s === at.query.get('hours')) ? at.query.get('hours') : '1'
  const now = h('div'),
    charts = h('div.charts'),
    jobs = h('div'),
    past = h('div')
  main.append(now, tabs(spans.map(([s, text]) => ['#activity?hours=' + s, text, s === hours])), charts, jobs, past)
  const draw = async () => {
    const x = await get('admin/history', { since: new Date(Date.now() - Number(hours) * 36e5).toISOString() })
    const known = Object.values(x.series)
      .map(v => v.findIndex(p => p != null))
      .filter(i => i >= 0)
    const first = Math.min(...known, Infinity)
    if (first > 0 && first < Infinity) {
      // the server is younger than what was asked for
      for (const [key, v] of Object.entries(x.series)) x.series[key] = v.slice(first)
      x.start = new Date(Date.parse(x.start) + first * x.every_seconds * 1000).toISOString()
    }
    charts.replaceChildren(
      ...graphs
        .filter(([, , s]) => s.some(([key]) => x.series[key]?.some(v => v != null)))
        .map(([title, write, s, top]) =>
          section(
            title,
            chart({
              start: Date.parse(x.start),
              every: x.every_seconds,
              write,
              top,
              series: s.filter(([key]) => x.series[key]).map(([key, name]) => ({ name, values: x.series[key] })),
            }),
          ),
        ),
    )
    if (!charts.children.length) charts.append(section('Graphs', h('p', 'They begin half a minute after the start.')))
  }
  const list = async () => {
    const [j, n, a] = await Promise.all([
      get('admin/jobs'),
      get('admin/notices', { limit: 50 }).catch(() => null),
      get('admin/activity').catch(() => null),
    ])
    put(jobs, work(j, list))
    put(past, news(n?.notices))
    put(now, a && busy(a))
  }
  await Promise.all([draw(), list()])
  every(hours === '1' ? 10 : 60, signal, draw)
  every(2, signal, list)
}

// busy is who does what at this moment.
/** @param {Api.Activity} a */
function busy(a) {
  /** @param {Pick<Api.Rate, 'calls' | 'read' | 'written'>} x */
  const r = x => [
    calls(x.calls),
    x.read + x.written > 0 && h('small', ` ${perSecond(x.read)} read, ${perSecond(x.written)} written`),
  ]
  /** @param {Api.ClientRate} c */
  const who = c => [
    c.program || c.address || (c.uid != null ? 'user ' + c.uid : 'the server itself'),
    h('small', ` ${c.door || ''}${c.program && c.uid != null ? ', user ' + c.uid : ''}`),
  ]
  return section(
    'Now',
    h(
      'p',
      `${calls(a.total.calls).replace('/s', ' calls/s')}, ${perSecond(a.total.read)} read, ${perSecond(a.total.written)} written`,
      a.total.errors > 0 && h('span.warn', `, ${calls(a.total.errors)} failed`),
    ),
    (a.clients.length > 0 || a.files.length > 0) &&
      h(
        'div.halves',
        table(
          ['Who', 'Calls'],
          a.clients.slice(0, 8).map(c => [who(c), r(c)]),
        ),
        table(
          ['Where', 'Calls'],
          a.files.slice(0, 8).map(f => [f.path || 'a deleted file', r(f)]),
        ),
      ),
    h('div.row', command('strake top')),
  )
}

const over = ['done', 'failed', 'cancelled']

/** @param {Api.Jobs} jobs @param {Action} again */
function work({ jobs, kinds, rate }, again) {
  /** @param {Api.Job} j @param {'pause' | 'resume' | 'cancel'} what */
  const act = (j, what) =>
    mayAdmin() &&
    h(
      'button',
      {
        title: `strake job ${what} ${j.id}`,
        onclick: () =>
          attempt(async () => {
            await post(`admin/jobs/${what}`, { id: j.id })
            await again()
          }),
      },
      { pause: 'Pause', resume: 'Go on', cancel: 'Cancel' }[what],
    )
  return section(
    '',
    h(
      'div.row.head',
      h('h2', 'Jobs'),
      mayAdmin() && [
        h('button', { onclick: () => attempt(() => start(kinds).then(again)) }, 'Start a job…'),
        h(
          'button',
          { onclick: () => attempt(() => limit(rate).then(again)) },
          rate > 0 ? `At most ${bytes(rate)}/s…` : 'No limit…',
        ),
      ],
    ),
    table(
      ['Job', 'State', 'How far', 'Begun', ''],
      jobs
        .slice(0, 30)
        .map(j => [
          [h('b', j.kind), ' ', j.args.join(' ')],
          [j.state, j.error && h('p.bad', j.error), j.note && h('p', j.note)],
          j.state === 'running'
            ? [
                progress(j),
                (j.total_bytes || j.total) > 0 &&
                  h(
                    'div.bar',
                    h('i', { 'width%': 100 * (j.total_bytes ? j.done_bytes / j.total_bytes : j.done / j.total) }),
                  ),
              ]
            : j.done_bytes
              ? bytes(j.done_bytes)
              : '',
          time(j.started || j.created),
          over.includes(j.state) ? '' : [j.state === 'paused' ? act(j, 'resume') : act(j, 'pause'), act(j, 'cancel')],
        ]),
      'No job has run lately.',
    ),
  )
}

/** @param {Api.JobKind[]} kinds */
function start(kinds) {
  return ask({
    title: 'Start a job',
    label: 'Start it',
    fields: [
      {
        name: 'kind',
        label: 'Job',
        choices: kinds.map(k => [k.kind, `${k.kind} ${k.usage}: ${k.help}`]),
        value: 'scrub',
      },
      {
        name: 'args',
        label: 'Arguments',
        placeholder: 'deep',
        hint: 'As the job says: capitals are names, brackets may be left out.',
        rest: true,
      },
    ],
    command: v => `strake job start ${v.kind} ${v.args}`.trim(),
    go: async v => {
      await post(
        'admin/jobs',
        { kind: v.kind, args: v.args.split(/\s+/).filter(Boolean) },
        'This downloads from a bucket',
      )
      toast('It has begun.')
    },
  })
}

/** @param {number} rate */
function limit(rate) {
  return ask({
    title: 'How fast jobs read',
    label: 'Set it',
    text: 'All jobs together, until the next start. Repairs of lost drives are not bounded.',
    fields: [
      {
        name: 'rate',
        label: 'Speed limit',
        value: rate > 0 ? bytes(rate) + '/s' : '',
        hint: 'Such as 100MB/s. Empty: no limit.',
        rest: true,
      },
    ],
    command: v => `strake job rate ${sh(v.rate || '0')}`,
    go: async v => {
      await post('admin/jobs/rate', { rate: v.rate || -1 })
      toast('Done.')
    },
  })
}
