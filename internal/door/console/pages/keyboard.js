// The keys of the file browser.
import { h } from './dom.js'
import { attempt, undoLast } from './ask.js'

const ctrl = /Mac|iP/.test(navigator.platform) ? '⌘' : 'Ctrl'
const typingPause = 1000 // milliseconds after which a letter starts another name
const help = [
  ['↑ ↓ ← →', 'Select the next item'],
  ['Home End', 'Select the first or last item'],
  ['Shift', 'With these keys or a click: select a range'],
  [ctrl, 'With these keys or a click: keep the selection'],
  ['Space', 'Select or deselect'],
  [ctrl + '+A', 'Select all'],
  ['Esc', 'Select nothing'],
  ['Enter', 'Open'],
  ['Alt+Enter', 'Show details'],
  ['Backspace', 'Go to the parent folder'],
  ['F2', 'Rename'],
  [ctrl === '⌘' ? '⌘+Backspace' : 'Delete', 'Delete'],
  [ctrl + '+Z', 'Undo the last deletion or move'],
  ['Shift+F10', 'Show the menu of actions'],
  ['a–z', 'Jump to a name'],
  ['/', 'Search'],
  ['?', 'Show this list'],
]

export function showKeys() {
  const rows = help.map(([keys, text]) => [h('dt', h('kbd', keys)), h('dd', text)])
  const dialog = h(
    'dialog.shortcuts',
    { 'aria-label': 'Keyboard shortcuts', onclose: () => dialog.remove() },
    h('div.row.head', h('h2', 'Keyboard shortcuts'), h('button', { onclick: () => dialog.close() }, 'Close')),
    h('dl', rows),
  )
  document.body.appendChild(dialog).showModal()
}

// listenToKeys handles the keys of a list anywhere on the page, unless a dialog or a control needs them.
/**
 * @param {ReturnType<typeof import('./listing.js').listing>} list
 * @param {Record<'open' | 'details', (item: Item) => unknown> & Partial<Record<'up' | 'search' | 'rename' | 'remove', Action>>} on
 * @param {AbortSignal} signal
 */
export function listenToKeys({ selection, focus, geometry, menuAtCursor }, on, signal) {
  let typed = '',
    typedAt = 0

  /** @param {KeyboardEvent} e @returns {Action | Falsy} */
  function actionOf(e) {
    const target = /** @type {Element} */ (e.target)
    if (e.defaultPrevented || document.querySelector('dialog[open]')) return
    if (target.matches('input:not([type=checkbox]), select, textarea')) return
    if (['Enter', ' '].includes(e.key) && target.matches('a, button, input')) return
    const { cursor } = selection,
      { items } = selection.feed,
      control = e.ctrlKey || e.metaKey
    if (e.repeat && ['Enter', 'Backspace', 'Delete'].includes(e.key)) return // it was meant for what was shown before
    if (e.timeStamp - typedAt > typingPause || (e.key.length > 1 && e.key !== 'Shift')) typed = ''
    if (e.key === 'Enter') return cursor && (() => (e.altKey ? on.details : on.open)(cursor))
    if (e.altKey) return
    if (e.key === 'ContextMenu' || (e.key === 'F10' && e.shiftKey)) return menuAtCursor

    const { across, height } = geometry(),
      page = across * Math.max(1, Math.floor(innerHeight / height) - 3),
      side = across > 1 ? 1 : 0
    const arrows = { ArrowUp: -across, ArrowDown: across, ArrowLeft: -side, ArrowRight: side }
    const step = { ...arrows, PageUp: -page, PageDown: page, Home: -Infinity, End: Infinity }[e.key]
    if (step) {
      const index = cursor ? items.indexOf(cursor) + step : step === Infinity ? step : 0
      const item = items[Math.max(0, Math.min(items.length - 1, index))]
      return () => focus(item, e.shiftKey ? 'range' : control ? 'cursor' : 'only')
    }
    if (e.key === ' ' && !typed) return () => focus(cursor ?? items[0], 'toggle')
    if (e.key === 'Backspace') return e.metaKey ? on.remove : on.up
    const letter = /^[a-z]$/i.test(e.key) ? 'Key' + e.key.toUpperCase() : e.code // other scripts go by position
    if (control) return !e.shiftKey && !e.repeat && { KeyA: () => selection.setAll(true), KeyZ: undoLast }[letter]
    const named = {
      Escape: () => selection.setAll(false),
      F2: on.rename,
      Delete: on.remove,
      '/': on.search,
      '?': showKeys,
    }[e.key]
    if (named || e.key.length > 1) return named
    typed += e.key.toLowerCase()
    typedAt = e.timeStamp
    const match = items.find(i => i.entry.name.toLowerCase().startsWith(typed))
    return () => focus(match, 'only')
  }

  /** @param {KeyboardEvent} e */
  function pressed(e) {
    const action = actionOf(e)
    if (!action) return
    e.preventDefault()
    attempt(action)
  }
  addEventListener('keydown', pressed, { signal })
}
