// Forms, for pages and dialogs. Each says which command does the same, as it would be typed.
import { h, command } from './dom.js'

// Wrong is an error that belongs beside one field. Errors of the server name their field, too.
export class Wrong extends Error {
  /** @param {string} field @param {string} message */
  constructor(field, message) {
    super(message)
    this.field = field
  }
}

// form returns a form that calls go with its values, and done with what go answered.
//   fields: [{name, label, hint, value, type, choices, required, placeholder, autocomplete, check, when, rest}]
//   check says what is wrong with a value. when says from all values whether the field is asked for.
//   rest gives the field the server's refusals that name no other.
//   label, hint, placeholder and required may be functions of all values.
//   choices are [value, text], and with the type radio [value, content, disabled].
//   go also gets a function that shows a note while it works. buttons come before the one that submits.
//   id begins the ids of the fields, and must differ between the forms of one page.
/**
 * @template T
 * @param {Form<T>} options
 */
export function form({ id = 'form', head, fields = [], label = 'Save', danger, command: typed, go, done, buttons }) {
  const parts = fields.map(f => field(f, `${id}-${f.name}`))
  const overall = h('p.error', { role: 'alert' })
  const shown = h('div')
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
    overall.textContent = ''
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
      const refused = err.status >= 400 && err.status !== 401
      const p = asked().find(p => p.name === err.field) || asked().findLast(p => refused && p.rest)
      overall.className = 'error'
      overall.textContent = p ? '' : err.message
      p?.say(err.message)
      p?.focus()
    }
    button.disabled = false
  }
}

/** @param {Field} f @param {string} id */
function field(f, id) {
  const input = /** @type {HTMLInputElement} */ (control(f, id)),
    hint = h('small', { id: id + '-hint' }),
    error = h('p.error', { id: id + '-error', 'aria-live': 'polite' })
  const label = h('label', { id: id + '-label', for: f.type !== 'radio' && id })
  const row = h('div.field' + (f.type === 'checkbox' ? '.check' : ''), label, input, hint, error)
  let required = false
  input.setAttribute('aria-describedby', `${id}-hint ${id}-error`)
  /** @param {string} state @returns {HTMLInputElement | null} */
  const radio = state => input.querySelector(state)
  const value = () => {
    if (f.type === 'radio') return radio(':checked')?.value ?? ''
    return f.type === 'checkbox' ? input.checked : f.type === 'password' ? input.value : input.value.trim()
  }
  const focus = () => (f.type === 'radio' ? radio(':checked') || radio(':enabled') : input)?.focus()
  /** @param {string | false | undefined} text */
  const say = text => {
    error.textContent = text || ''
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
  const missing =
    f.type === 'radio' ? 'Choose one.' : f.type === 'checkbox' ? 'Confirm this to go on.' : 'This field is required.'
  const check = () => say(required && !value() ? missing : value() && f.check?.(String(value())))
  return { name: f.name, rest: f.rest, row, focus, value, say, follow, check }
}

/** @param {Field} f @param {string} id */
function control(f, id) {
  const common = { id, name: f.name, autocomplete: f.autocomplete || 'off' }
  if (f.type === 'radio') {
    return h(
      'div.choices',
      { id, role: 'radiogroup', 'aria-labelledby': id + '-label' },
      /** @type {Exclude<Choice, string>[]} */ (f.choices).map(([value, content, disabled]) =>
        h(
          'label',
          h('input', { type: 'radio', name: f.name, value, disabled, checked: value === f.value }),
          h('span', content),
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
