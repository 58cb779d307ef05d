// Forms, for pages and dialogs. Each says which command does the same, as it would be typed.
import { h, put, command } from './dom.js'
import { blamed, reworded } from './refusal.js'

// Wrong is an error that belongs beside one field. Errors of the server name their field, too.
export class Wrong extends Error {
  /** @param {string} field @param {string} message */
  constructor(field, message) {
    super(message)
    this.field = field
  }
}

// chosen lists the value of a field of the type checks.
export const chosen = (value = '') => value.split(', ').filter(Boolean)

// form returns a form that calls go with its values, and done with what go answered.
//   fields: [{name, label, hint, value, type, choices, required, placeholder, autocomplete, check, when, rest}]
//   check says what is wrong with a value. when says from all values whether the field is asked for.
//   rest gives the field the server's refusals that name no other. browse lets the person pick the value.
//   label, hint, placeholder and required may be functions of all values.
//   choices are [value, text], and with the type radio [value, content, disabled]. With the type checks, any
//   number of texts can be chosen, and the value has them with commas and spaces between: see chosen.
//   fold is how many choices of the type radio are shown, beside the chosen one, until the person asks for more.
//   go also gets a function that shows a note while it works. buttons come before the one that submits.
//   id begins the ids of the fields, and must differ between the forms of one page.
/**
 * @template T
 * @param {Form<T>} options
 */
export function form({ id = 'form', head, fields = [], label = 'Save', danger, command: typed, go, done, buttons }) {
  const parts = fields.map(f => field(f, `${id}-${f.name}`))
  const overall = h('p.error', { role: 'alert' })
  const shown = h('div'),
    report = h('div')
  const button = h(danger ? 'button.danger' : 'button.primary', { type: 'submit' }, label)
  /** @param {typeof parts} list */
  const read = list => /** @type {Values} */ (Object.fromEntries(list.map(p => [p.name, p.value()])))
  const asked = () => parts.filter(p => !p.row.hidden)
  const el = h(
    'form',
    { novalidate: true, oninput: show, onsubmit: submit },
    head,
    parts.map(p => p.row),
    overall,
    report,
    typed && h('div.same', h('small', 'The same as a command:'), shown),
    h('div.row.end', buttons, button),
  )
  show()
  return el

  function show() {
    const all = read(parts)
    for (const p of parts) p.follow(all)
    if (typed) shown.replaceChildren(command(typed(read(asked()))))
  }

  /** @param {Event} e */
  async function submit(e) {
    e.preventDefault()
    if (button.disabled) return
    show()
    overall.textContent = report.textContent = ''
    const wrong = asked().filter(p => !p.check())
    if (wrong.length) {
      wrong[0].focus()
      return
    }
    button.disabled = true
    try {
      const result = await go(read(asked()), note => {
        overall.className = 'note'
        overall.textContent = note
      })
      overall.textContent = ''
      await done?.(result)
    } catch (err) {
      show() // the refusal may have brought up a field
      const p = blamed(err, asked()),
        text = reworded(err.message, asked())
      overall.className = 'error'
      put(overall, !p && text)
      if (err.report) report.append(bucketReport(err.report))
      if (!p) overall.scrollIntoView({ block: 'nearest' })
      p?.say(text)
      p?.focus()
    }
    button.disabled = false
  }
}

/** @param {Api.BucketReport} report */
function bucketReport({ version, service, checks }) {
  const lines = checks.map(c => [c.name, c.result, c.detail].filter(Boolean).join(': '))
  return h(
    'details.field',
    h('summary', 'What the test of the bucket found'),
    h('pre', [`strake: ${version}`, `service: ${service}`, ...lines].join('\n')),
    h('small', 'These lines hold no names or keys, so you can paste them into a bug report.'),
  )
}

/** @param {Field} f @param {string} id */
function field(f, id) {
  const input = /** @type {HTMLInputElement} */ (control(f, id)),
    hint = h('small', { id: id + '-hint' }),
    error = h('p.error', { id: id + '-error', 'aria-live': 'polite' })
  const label = h('label', { id: id + '-label', for: !input.matches('div') && id })
  const row = h(
    'div.field' + (f.type === 'checkbox' ? '.check' : ''),
    label,
    f.browse ? h('div.browse', input, h('button', { type: 'button', onclick: browse }, 'Browse')) : input,
    error,
    hint,
  )
  let required = false
  input.setAttribute('aria-describedby', `${id}-hint ${id}-error`)
  /** @param {string} state @returns {HTMLInputElement | null} */
  const radio = state => input.querySelector(state)
  const value = () => {
    if (f.type === 'radio') return radio(':checked')?.value ?? ''
    if (f.type === 'checks')
      return [...input.querySelectorAll('input')].flatMap(c => (c.checked ? c.value : [])).join(', ')
    return f.type === 'checkbox' ? input.checked : f.type === 'password' ? input.value : input.value.trim()
  }
  const focus = () => (input.matches('div') ? radio(':checked') || radio(':enabled') : input)?.focus()
  /** @param {string | false | undefined} text */
  const say = text => {
    put(error, text)
    input.setAttribute('aria-invalid', String(!!text))
    return !text
  }
  /** @param {Values} all */
  const follow = all => {
    /** @template {Part} T @param {OfValues<T>} x @returns {T} */
    const of = x => (typeof x === 'function' ? x(all) : x)
    row.hidden = !!f.when && !f.when(all)
    for (const [el, text] of /** @type {const} */ ([
      [label, f.label],
      [hint, f.hint],
    ])) {
      if (typeof text === 'function' || !el.firstChild) el.replaceChildren(...h('div', of(text)).childNodes)
    }
    required = !!of(f.required)
    input.setAttribute('aria-required', String(required))
    if (f.placeholder) input.placeholder = of(f.placeholder) || ''
  }
  async function browse() {
    try {
      input.value = (await f.browse?.(input.value.trim())) ?? input.value
      input.dispatchEvent(new Event('input', { bubbles: true }))
    } catch (e) {
      say(reworded(e.message))
    }
  }
  row.addEventListener('input', () => say(''))
  const missing = f.choices
    ? 'Choose one.'
    : f.type === 'checkbox'
      ? 'Confirm this to go on.'
      : 'This field is required.'
  const check = () => say(required && !value() ? missing : value() && f.check?.(String(value())))
  const typed = !f.choices && f.type !== 'checkbox'
  return {
    name: f.name,
    rest: f.rest,
    typed,
    label: () => label.textContent ?? '',
    row,
    focus,
    value,
    say,
    follow,
    check,
  }
}

/** @param {Field} f @param {string} id */
function control(f, id) {
  const common = { id, name: f.name, autocomplete: f.autocomplete || 'off' }
  if (f.type === 'radio') {
    const labels = /** @type {Exclude<Choice, string>[]} */ (f.choices).map(([value, content, disabled], i) =>
      h(
        'label',
        { hidden: i >= (f.fold ?? Infinity) && value !== f.value },
        h('input', { type: 'radio', name: f.name, value, disabled, checked: value === f.value }),
        h('span', content),
      ),
    )
    const folded = labels.filter(l => l.hidden)
    const unfold = () => {
      for (const l of folded) l.hidden = false
      more.remove()
      folded[0].querySelector('input')?.focus()
    }
    const more = h('button', { type: 'button', onclick: unfold }, `Show ${folded.length} more`)
    return h(
      'div.choices',
      { id, role: 'radiogroup', 'aria-labelledby': id + '-label' },
      labels,
      folded.length > 0 && more,
    )
  }
  if (f.type === 'checks') {
    return h(
      'div.checks',
      { id, role: 'group', 'aria-labelledby': id + '-label' },
      f.choices?.map(String).map(value =>
        h(
          'label',
          h('input', {
            type: 'checkbox',
            name: f.name,
            value,
            checked: chosen(String(f.value ?? '')).includes(value),
          }),
          ' ',
          value,
        ),
      ),
    )
  }
  if (f.choices) {
    return h(
      'select',
      common,
      f.choices.map(c => {
        const [value, text] = Array.isArray(c) ? c : [c, c]
        return h('option', { value, selected: value === f.value }, text)
      }),
    )
  }
  if (f.type === 'checkbox') return h('input', { ...common, type: 'checkbox', checked: !!f.value })
  if (f.type === 'textarea')
    return h('textarea', { ...common, rows: f.rows || 10, spellcheck: 'false', value: f.value || '' })
  return h('input', {
    ...common,
    type: f.type || 'text',
    value: f.value ?? '',
    spellcheck: 'false',
    autocapitalize: 'none',
  })
}
