// Elements, and how values are written for people. Text becomes text nodes only, so whatever
// users have named their files stays text.

/**
 * @template {string} K
 * @param {K} kind
 * @param {...Part<ElementOf<K>>} rest
 * @returns {ElementOf<K>}
 */
export function h(kind, ...rest) {
  const [name, ...classes] = kind.split('.')
  const el =
    name === 'svg' || svgNames.has(name)
      ? document.createElementNS('http://www.w3.org/2000/svg', name)
      : document.createElement(name || 'div')
  if (classes.length) el.setAttribute('class', classes.join(' '))
  for (const part of rest) add(el, part)
  return /** @type {ElementOf<K>} */ (el)
}

const svgNames = new Set(['path', 'line', 'polyline', 'g', 'text', 'rect', 'circle'])

// Control characters, and those that change the direction of text. Browsers show a line feed or tab as a space.
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what it looks for
const active = /[\0-\x08\v\f\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g
/** @param {string} c */
const code = c => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0')

// inert is a text in which a name cannot pass for another.
/** @param {string} text */
export const inert = text => text.replace(active, code)

/** @param {HTMLElement | SVGElement} el @param {unknown} part */
function add(el, part) {
  if (part == null || part === false || part === '') return
  if (Array.isArray(part)) {
    for (const p of part) add(el, p)
    return
  }
  if (part instanceof Node) {
    el.append(part)
    return
  }
  if (typeof part !== 'object') {
    const text = inert(String(part))
    // A long path or address goes on in the next line after a slash, and not within a name.
    if (text.includes('/') && /\S{20}/.test(text) && !el.matches('option'))
      el.appendChild(h('span')).append(...text.split(/([/,]+)/).flatMap((s, i) => (i % 2 ? [s, h('wbr')] : [s])))
    else el.append(text)
    return
  }
  for (const [key, value] of Object.entries(part)) {
    if (value == null || value === false) continue
    if (key.startsWith('on')) el.addEventListener(key.slice(2), value)
    else if (key === 'value' || key === 'checked' || key === 'indeterminate') Object.assign(el, { [key]: value })
    else if (key === 'width%')
      el.style.width = value + '%' // the policy allows no style attributes
    else el.setAttribute(key, value === true ? '' : value)
  }
}

// put shows other children. Who types is left alone, and who has reached a button by keyboard
// finds it again.
/** @param {HTMLElement} el @param {...Part} children */
export function put(el, ...children) {
  const fresh = h('div', children)
  if (el.innerHTML === fresh.innerHTML) return
  const active = el.contains(document.activeElement) ? /** @type {HTMLElement} */ (document.activeElement) : null
  if (active?.matches('input,select,textarea')) return
  const reachable = () => /** @type {HTMLElement[]} */ ([...el.querySelectorAll('a,button')])
  const at = active ? reachable().indexOf(active) : -1
  el.replaceChildren(...fresh.childNodes)
  const again = reachable()[at]
  if (again && again.textContent === active?.textContent) again.focus({ preventScroll: true })
}

/** @param {number | null | undefined} n */
export function bytes(n) {
  if (n == null) return '–'
  let unit = 0
  while (Math.abs(n) >= 1024 && unit < 6) {
    n /= 1024
    unit++
  }
  const digits = unit === 0 || n >= 99.95 ? 0 : 1
  return n.toFixed(digits) + ' ' + ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'][unit]
}

// part is how much of something, with the unit once where it is the same.
/** @param {number} of @param {number} whole */
export function part(of, whole) {
  const [a, unit] = bytes(of).split(' ')
  return `${bytes(whole).endsWith(' ' + unit) ? a : bytes(of)} of ${bytes(whole)}`
}

/** @param {number} n @param {string} one @param {string} [many] */
export function count(n, one, many) {
  return Number(n).toLocaleString('en') + ' ' + (n === 1 ? one : many || one + 's')
}

/** @param {number | null | undefined} s */
export function seconds(s) {
  if (s == null) return '–'
  if (s < 1e-3) return (s * 1e6).toFixed(0) + ' µs'
  if (s < 1) return (s * 1e3).toFixed(s < 0.01 ? 1 : 0) + ' ms'
  if (s < 90) return s.toFixed(s < 10 ? 1 : 0) + ' s'
  if (s < 5400) return Math.round(s / 60) + ' minutes'
  if (s < 129600) return Math.round(s / 3600) + ' hours'
  return Math.round(s / 86400) + ' days'
}

/** @param {string | undefined} t @returns {t is undefined} */
export const none = t => !t || t.startsWith('0001-')

// timeOfDay has 24 hours in every locale, as the times in the server's sentences have.
/** @param {Date} d */
export const timeOfDay = d => d.toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })

/** @param {string | undefined} t */
export function when(t) {
  if (none(t)) return '–'
  const d = new Date(t),
    today = new Date()
  const time = timeOfDay(d)
  if (d.toDateString() === today.toDateString()) return time
  const day = d.toLocaleDateString([], {
    day: 'numeric',
    month: 'short',
    year: d.getFullYear() === today.getFullYear() ? undefined : 'numeric',
  })
  return day + ', ' + time
}

/** @param {string | undefined} t */
export function time(t) {
  return h('time', { datetime: t, title: none(t) ? null : new Date(t).toLocaleString() }, when(t))
}

// sh writes a word as a shell takes it.
/** @param {string | number} word */
export function sh(word) {
  word = String(word)
  if (inert(word) !== word || /[\n\r]/.test(word))
    return "$'" + inert(word.replace(/['\\]/g, '\\$&')).replace(/[\n\r]/g, code) + "'"
  return /^(?!-)[\w@%+=:,./-]+$/.test(word) ? word : "'" + word.replaceAll("'", "'\\''") + "'"
}

// withoutFalseFlags keeps a name that begins with a dash, which sh has quoted, from being read as a flag. The arguments of
// a command stand before its flags.
/** @param {string} text */
function withoutFalseFlags(text) {
  const words = [...(text.match(/(?:\$'(?:\\.|[^'])*'|'[^']*'|\\.|\S)+/g) ?? [])],
    dashed = (/** @type {string} */ w) => /^\$?'-/.test(w)
  if (words.includes('--') || !words.some(dashed)) return text
  const flags = words.splice((words.findIndex(w => w[0] === '-') + 1 || words.length + 1) - 1)
  const behind = words.some(dashed) ? ['--', ...words.splice(words.findIndex(dashed))] : []
  const joined = flags.map((w, i) => (dashed(w) ? (flags[i - 1] === '-V' ? '' : '=') + w : ' ' + w)).join('')
  return [words.join(' ') + joined, ...behind].join(' ')
}

/** @param {string} text */
export function command(text) {
  text = withoutFalseFlags(text)
  return h(
    'span.command',
    h(
      'code',
      text.split(/(--[a-z][a-z-]{0,20})/).map((s, i) => (i % 2 ? h('span.flag', s) : s)),
    ),
    h(
      'button.quiet',
      {
        type: 'button',
        title: 'Copy the command',
        'aria-label': 'Copy the command',
        onclick: e => copy(text, e.currentTarget),
      },
      'copy',
    ),
  )
}

/** @param {string} text @param {HTMLElement} button */
export async function copy(text, button) {
  const was = button.textContent
  try {
    await navigator.clipboard.writeText(text)
  } catch {
    // without HTTPS there is no clipboard
    const area = h('textarea.away', { value: text })
    ;(button.closest('dialog') || document.body).append(area)
    area.select()
    document.execCommand('copy')
    area.remove()
  }
  button.textContent = 'copied'
  setTimeout(() => {
    button.textContent = was
  }, 1500)
}

// table shows rows. On a phone each is a block: the first cell as its title, the others beside their headings.
/** @param {string[]} head @param {Part[][]} rows @param {Part} [empty] */
export function table(head, rows, empty) {
  if (!rows.length) return h('p', empty || 'There is none.')
  return h(
    'div.scroll',
    h(
      'table.stacked',
      h(
        'thead',
        h(
          'tr',
          head.map(t => h('th', { scope: 'col' }, t)),
        ),
      ),
      h(
        'tbody',
        rows.map(r =>
          h(
            'tr',
            r.map((c, i) => h('td', { 'data-head': head[i] || null }, c)),
          ),
        ),
      ),
    ),
  )
}

/** @param {number} share @param {string} [kind] */
export function bar(share, kind) {
  return h('div.bar.' + (kind || 'plain'), h('i', { 'width%': Math.max(0, Math.min(100, share * 100)) }))
}

// section is a part of a page with a heading.
/** @param {string} title @param {...Part} children */
export function section(title, ...children) {
  return h('section', title && h('h2', title), children)
}

// heading is that of a section, with its buttons.
/** @param {string} title @param {...Part} buttons */
export const heading = (title, ...buttons) => h('div.row.head', h('h2', title), buttons)

/** @param {[href: string, text: Part, current: boolean][]} links */
export const tabs = links =>
  h(
    'div.tabs',
    links.map(([href, text, current]) => h('a', { href, 'aria-current': current && 'true' }, text)),
  )
