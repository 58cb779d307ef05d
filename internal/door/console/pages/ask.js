// Dialogs, and short messages.
import { h, copy } from './dom.js'
import { form } from './form.js'
import { reworded } from './refusal.js'

// ask shows a form (see form.js) in a dialog, and calls go with its values until that succeeds. It answers
// what go did, or undefined where the person changed their mind. text is a paragraph, or a list of them.
/**
 * @template T
 * @param {Question<T>} question
 * @returns {Promise<Outcome<T> | undefined>}
 */
export function ask({ title, text, label = title, cancel = 'Cancel', ...rest }) {
  return new Promise(done => {
    /** @param {unknown} [result] */
    const close = result => {
      dialog.close()
      dialog.remove()
      done(/** @type {Outcome<T> | undefined} */ (result))
    }
    const dialog = h(
      'dialog',
      {
        'aria-label': title,
        onkeydown: e => {
          // The key that opened the question, or answered the one before, must not answer this one.
          if (e.repeat && e.key === 'Enter') e.preventDefault()
        },
        oncancel: e => {
          e.preventDefault()
          close()
        },
      },
      form({
        ...rest,
        id: 'ask',
        label,
        head: [h('h2', title), [text].flat().map(t => t && h('p', t))],
        done: result => close(result ?? true),
        buttons: h('button', { type: 'button', onclick: () => close() }, cancel),
      }),
    )
    document.body.append(dialog)
    dialog.showModal()
  })
}

// tell shows something that is seen once, such as a secret.
/** @param {string} title @param {Part} text @param {Record<string, string>} secrets */
export function tell(title, text, secrets) {
  const dialog = h(
    'dialog',
    h('h2', title),
    h('p', text),
    Object.entries(secrets).map(([name, value]) =>
      h(
        'div.secret',
        h('small', name),
        h('code', value),
        h('button', { type: 'button', onclick: e => copy(value, e.currentTarget) }, 'copy'),
      ),
    ),
    h(
      'div.row.end',
      h(
        'button.primary',
        {
          onclick: () => {
            dialog.close()
            dialog.remove()
          },
        },
        'Done',
      ),
    ),
  )
  document.body.append(dialog)
  dialog.showModal()
}

const undoFor = 20_000 // milliseconds

let toasts
// toast says for a moment how something went. With undo, it offers to take that back.
/** @param {string} text @param {boolean} [bad] @param {Action} [undo] */
export function toast(text, bad, undo) {
  toasts ||= document.body.appendChild(h('div.toasts', { 'aria-live': 'polite' }))
  const one = h('div.toast' + (bad ? '.bad' : ''), h('span', text))
  if (undo) {
    withdrawUndo() // they would pile up over the list
    one.append(undoButton(undo, () => one.remove()))
  }
  if (bad) for (const old of toasts.querySelectorAll('.bad')) if (old.textContent === text) old.remove()
  toasts.append(one)
  const expire = () => (one.matches(':has(.undo:is(:hover, :focus))') ? setTimeout(expire, 1000) : one.remove())
  setTimeout(expire, Math.max(undo ? undoFor : bad ? 12000 : 4000, 80 * text.length))
}

// withdrawUndo removes the message that offers Undo, if there is one.
export const withdrawUndo = () => document.querySelector('.toast:has(.undo)')?.remove()

// undoButton calls close, and then undo.
/** @param {Action} undo @param {Action} close */
export function undoButton(undo, close) {
  const onclick = () => {
    close()
    attempt(undo)
  }
  return h('button.undo', { onclick }, 'Undo')
}

// undoLast presses Undo, if that is still offered.
export const undoLast = () => document.querySelector('.toast .undo')?.dispatchEvent(new Event('click'))

// attempt runs what a button does, and tells its error.
/** @param {Action} fn */
export async function attempt(fn) {
  try {
    return await fn()
  } catch (e) {
    if (e.name !== 'AbortError') toast(reworded(e.message), true)
  }
}
