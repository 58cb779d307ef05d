// The commands for the selected items of a list: a bar of buttons, and the entries of the context menu.
import { h, bytes, put } from './dom.js'
import { attempt } from './ask.js'
import { isFolder } from './feed.js'
import { icon } from './icons.js'

/**
 * @typedef {object} Tool
 * @property {string} name also that of its icon
 * @property {string} text
 * @property {(items: Item[]) => unknown} run a true result says that something has changed
 * @property {boolean} [single] it takes one item only
 * @property {(item: Item) => boolean} [when] it takes only such items
 * @property {boolean} [inMenuOnly]
 */

// commandBar fills bar with buttons for tools. changed is called after one has changed something, and update must be
// called when the selection has.
/**
 * @param {HTMLElement} bar
 * @param {import('./selection.js').Selection} selection
 * @param {Tool[]} tools
 * @param {Action} changed
 * @param {AbortSignal} signal
 */
export function commandBar(bar, selection, tools, changed, signal) {
  let busy = false // a second click must not open a second dialog
  /** @param {Tool} tool */
  const applies = ({ single, when }) =>
    !selection.pending &&
    (single ? selection.items.size === 1 : selection.items.size > 0) &&
    (!when || [...selection.items].every(when))
  /** @param {string} name */
  async function run(name) {
    const tool = tools.find(t => t.name === name)
    if (busy || !tool || !applies(tool)) return
    busy = true
    if (await attempt(() => tool.run(selection.list()))) await attempt(changed)
    busy = false
  }
  const inBar = tools.filter(t => !t.inMenuOnly),
    buttons = inBar.map(({ name, text }) => h('button', { name, onclick: () => run(name) }, icon(name), text)),
    summary = h('span', { role: 'status' }),
    clear = h('button', { 'aria-label': 'Select nothing', onclick: () => selection.setAll(false) }, icon('close'))
  bar.replaceChildren(h('div.summary', clear, summary), ...buttons)

  function update() {
    const items = [...selection.items],
      size = items.some(isFolder) ? '' : ' · ' + bytes(items.reduce((sum, i) => sum + i.entry.size, 0))
    bar.hidden = !items.length || signal.aborted
    put(summary, selection.pending ? 'Selecting all …' : `${items.length.toLocaleString('en')} selected${size}`)
    for (const [i, b] of buttons.entries()) b.disabled = !applies(inBar[i])
  }
  const commands = () => tools.filter(applies).map(({ name, text }) => ({ name, text, run: () => run(name) }))
  return { run, update, commands }
}
