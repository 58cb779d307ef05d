// Forms, for pages and dialogs. Each says which command does the same, as it would be typed.
import { h, command } from './dom.js'

// Wrong is an error that belongs beside one field. Errors of the server name their field, too.
export class Wrong extends Error {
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
export function form({ id = 'form', head, fields = [], label = 'Save', danger, command: typed, go, done, buttons }) {
  const parts = fields.map(f => field(f, `${id}-${f.name}`))
  const overall = h('p.error', { role: 'alert' })
  const shown = h('div')
  const button = h('button.' + (danger ? 'danger' : 'primary'), { type: 'submit' }, label)
  const read = list => Object.fromEntries(list.map(p => [p.name, p.value()]))
  const asked = () => parts.filter(p => !p.row.hidden)
  const el = h('form', { novalidate: true, oninput: show, onsubmit: submit },
    head, parts.map(p => p.row), overall,
    typed && h('div.same', h('small', 'The same as a command:'), shown),
    h('div.row.end', buttons, button))
  show()
  return el

  function show() {
    const all = read(parts)
    for (const p of parts) p.follow(all)
    if (typed) shown.replaceChildren(command(typed(read(asked()))))
  }

  async function submit(e) {
    e.preventDefault()
    if (button.disabled) return
    show()
    overall.textContent = ''
    const wrong = asked().filter(p => !p.check())
    if (wrong.length) { wrong[0].focus(); return }
    button.disabled = true
    try {
      const result = await go(read(asked()), note => { overall.className = 'note'; overall.textContent = note })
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

function field(f, id) {
  const input = control(f, id), hint = h('small', { id: id + '-hint' }), error = h('p.error', { id: id + '-error', 'aria-live': 'polite' })
  const label = h('label', { id: id + '-label', for: f.type !== 'radio' && id })
  const row = h('div.field' + (f.type === 'checkbox' ? '.check' : ''), label, input, hint, error)
  let required
  input.setAttribute('aria-describedby', `${id}-hint ${id}-error`)
  const value = () => {
    if (f.type === 'radio') return input.querySelector(':checked')?.value ?? ''
    return f.type === 'checkbox' ? input.checked : f.type === 'password' ? input.value : input.value.trim()
  }
  const focus = () => (f.type === 'radio' ? input.querySelector(':checked') || input.querySelector(':enabled') : input)?.focus()
  const say = text => {
    error.textContent = text || ''
    input.setAttribute('aria-invalid', String(!!text))
    return !text
  }
  const follow = all => {
    const of = x => typeof x === 'function' ? x(all) : x
    row.hidden = !!f.when && !f.when(all)
    for (const [el, text] of [[label, f.label], [hint, f.hint]]) {
      if (typeof text === 'function' || !el.firstChild) el.replaceChildren(...h('div', of(text)).childNodes)
    }
    required = !!of(f.required)
    input.setAttribute('aria-required', String(required))
    if (f.placeholder) input.placeholder = of(f.placeholder) || ''
  }
  const missing = { radio: 'Choose one.', checkbox: 'Confirm this to go on.' }[f.type] || 'This field is required.'
  const check = () => say(required && !value() ? missing : value() && f.check?.(value()))
  return { name: f.name, rest: f.rest, row, focus, value, say, follow, check }
}

function control(f, id) {
  const common = { id, name: f.name, autocomplete: f.autocomplete || 'off' }
  if (f.type === 'radio') {
    return h('div.choices', { id, role: 'radiogroup', 'aria-labelledby': id + '-label' }, f.choices.map(([value, content, disabled]) =>
      h('label', h('input', { type: 'radio', name: f.name, value, disabled, checked: value === f.value }), h('span', content))))
  }
  if (f.choices) {
    return h('select', common, f.choices.map(c => {
      const [value, text] = Array.isArray(c) ? c : [c, c]
      return h('option', { value, selected: value === f.value }, text)
    }))
  }
  if (f.type === 'checkbox') return h('input', { ...common, type: 'checkbox', checked: !!f.value })
  if (f.type === 'textarea') return h('textarea', { ...common, rows: f.rows || 10, spellcheck: 'false', value: f.value || '' })
  return h('input', { ...common, type: f.type || 'text', value: f.value ?? '', spellcheck: 'false', autocapitalize: 'none' })
}
