// The context menu of the file browser.
import { h } from './dom.js'
import { attempt } from './ask.js'
import { icon } from './icons.js'

const holdFor = 500 // milliseconds that make a touch a long press
const slack = 10 // pixels that a finger may move meanwhile

// showMenu offers commands at a point of the window. It is a modal dialog, so that the list beneath it stays as it is.
/** @param {Point} at @param {Command[]} commands */
export function showMenu({ x, y }, commands) {
  if (!commands.length || document.querySelector('dialog')) return
  let pressed = false // the finger that opened the menu must not choose from it when it lifts
  function close() {
    dialog.close()
    dialog.remove()
  }
  const buttons = commands.map(({ name, text, run }) => {
    /** @param {MouseEvent} e */
    function onclick(e) {
      if (!pressed && e.detail) return
      close()
      attempt(run)
    }
    return h('button', { role: 'menuitem', name, tabindex: '-1', onclick }, icon(name), text)
  })
  const dialog = h(
    'dialog.context',
    {
      'aria-label': 'Actions',
      onclose: close,
      oncontextmenu: e => e.preventDefault(),
      onpointerdown: e => {
        pressed = true
        if (e.target === dialog && e.pointerType === 'mouse') close() // a right click then reaches the row beneath
      },
      onclick: e => pressed && e.target === dialog && close(),
      onkeydown: e => {
        const now = buttons.indexOf(/** @type {HTMLButtonElement} */ (document.activeElement))
        const next = { ArrowDown: (now + 1) % buttons.length, ArrowUp: Math.max(now, 0) - 1, Home: 0, End: -1 }[e.key]
        if (next !== undefined) buttons.at(next)?.focus()
        else if (e.key === 'Tab' || e.key === 'Escape') close()
        else return
        e.preventDefault()
      },
    },
    h('div', { role: 'menu' }, buttons),
  )
  document.body.appendChild(dialog).showModal()
  const { clientWidth, clientHeight } = document.documentElement,
    { offsetWidth, offsetHeight } = dialog
  dialog.style.left = Math.max(0, Math.min(x, clientWidth - offsetWidth - 4)) + 'px'
  dialog.style.top = Math.max(0, y + offsetHeight > clientHeight ? y - offsetHeight : y) + 'px'
  buttons[0].focus()
}

// onMenuRequest calls open for a right click on an element, and for a long press, for which iOS has no event.
/** @param {HTMLElement} el @param {(at: Point) => void} open */
export function onMenuRequest(el, open) {
  /** @param {Event} e */
  const inField = e => /** @type {Element} */ (e.target).matches('input:not([type=checkbox])')
  el.addEventListener('contextmenu', e => {
    if (inField(e)) return
    e.preventDefault()
    open(e)
  })
  el.addEventListener('pointerdown', down => {
    if (down.pointerType !== 'touch' || inField(down)) return
    const over = new AbortController(),
      { signal } = over,
      timer = setTimeout(() => el.isConnected && open(down), holdFor)
    signal.addEventListener('abort', () => clearTimeout(timer))
    for (const type of ['pointerup', 'pointercancel']) addEventListener(type, () => over.abort(), { signal })
    addEventListener('pointermove', e => Math.hypot(e.x - down.x, e.y - down.y) > slack && over.abort(), { signal })
  })
}
