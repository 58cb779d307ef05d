// The trash of a folder: the list of Files, with one entry for each deletion. Every action names the entries that it shows.
import { h, bytes, count, sh, when } from './dom.js'
import { post, mayWrite, mayAdmin } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { commandBar } from './commands.js'
import { trashFeed } from './feed.js'
import { listenToKeys } from './keyboard.js'
import { listing } from './listing.js'
import { button, onFilesChanged } from './page.js'
import { asText, flag, hash } from './paths.js'
import { inRequests, restore } from './restore.js'
import { member } from './rights.js'

const maxNamed = 5 // entries that a question and its command name

/** @param {Item[]} items */
const idsOf = items => items.map(i => i.trashed?.id ?? '')
/** @param {Item[]} items */
const idFlags = items =>
  idsOf(items.slice(0, maxNamed))
    .map(id => '--id ' + sh(id))
    .join(' ') + (items.length > maxNamed ? ' …' : '')

/**
 * @param {HTMLElement} main
 * @param {Here} here
 * @param {URLSearchParams} query its id and name are those of an entry that is opened
 * @param {string | undefined} home
 * @param {AbortSignal} signal
 */
export async function trash(main, here, query, home, signal) {
  const names = [...here.names]
  while (asText(names) === undefined) names.pop() // the server takes the folder as text
  const folder = { ...here, names },
    id = query.get('id') ?? undefined,
    mayRestore = mayWrite() || member(),
    bulk = h('div.bulk', { role: 'group', 'aria-label': 'Selection', hidden: true }),
    list = h('section.files'),
    empty = button('Empty this list…', () => purge(here, purgeable()), show)
  /** @type {() => Item[]} */
  let purgeable = () => []
  main.append(
    h(
      'div.row.tools',
      h('a.button', { href: hash(here) }, 'Back to the files'),
      id && h('a.button', { href: hash(here) + '?trash' }, 'Back to the trash'),
      !id &&
        names.length > 0 &&
        h('a.button', { href: hash({ ...here, names: [] }) + '?trash' }, 'Trash of all folders'),
      empty,
    ),
    h(
      'h2.title',
      id ? 'In the trash: ' + (query.get('name') ?? '') : names.length ? 'Deleted from ' + asText(names) : 'Trash',
    ),
    list,
    bulk,
  )

  /** @param {Item} item */
  const mayPurge = ({ trashed }) =>
    mayAdmin() || (member() && here.main && !!home && (trashed?.path + '/').startsWith(home + '/'))
  /** @param {Item[]} items */
  const bringBack = items =>
    restore(here.volume, idsOf(items), items.length === 1 && items[0].entry.type !== 'selection').then(() => true)
  /** @param {Item} item */
  async function details(item) {
    if (await describe(here, item, mayRestore)) await bringBack([item]).then(show)
  }
  /** @param {Item} item */
  const open = item => (item.href ? location.assign(item.href) : details(item))

  let showing = new AbortController()
  signal.addEventListener('abort', () => showing.abort())
  async function show() {
    if (signal.aborted) return
    showing.abort()
    showing = new AbortController()
    const ends = showing.signal,
      feed = trashFeed(folder, id, ends)
    bulk.hidden = true
    list.ariaBusy = 'true'
    empty.hidden = true
    try {
      await feed.more()
    } catch (e) {
      if (ends.aborted) return
      list.replaceChildren(h('p.error', { role: 'alert' }, e.message)) // the old rows may no longer be true
      list.ariaBusy = 'false'
      return
    }
    if (ends.aborted) return
    const on = { open, details, selected: () => bar.update(), commands: () => bar.commands() }
    const rows = listing(list, feed, on, ends),
      ofOne = { single: true, inMenuOnly: true }
    /** @type {(import('./commands.js').Tool | false)[]} */
    const tools = [
      { name: 'open', text: 'Open', run: ([item]) => open(item), when: item => !!item.href, ...ofOne },
      mayRestore && { name: 'restore', text: 'Restore', run: bringBack },
      { name: 'details', text: 'Details', run: ([item]) => details(item), ...ofOne },
      (mayAdmin() || !!home) && {
        name: 'remove',
        text: 'Delete permanently',
        run: items => purge(here, items),
        when: mayPurge,
      },
    ]
    const bar = commandBar(bulk, rows.selection, tools.filter(Boolean), show, ends)
    listenToKeys(rows, { ...on, up: () => id && history.back(), remove: () => bar.run('remove') }, ends)
    purgeable = () => feed.items.filter(mayPurge)
    empty.hidden = !!id || !purgeable().length
    list.ariaBusy = 'false'
  }
  onFilesChanged(() => attempt(show), signal)
  await show()
}

// describe shows what is known of an entry. It answers whether the person wants it back.
/** @param {Here} here @param {Item} item @param {boolean} mayRestore */
function describe(here, item, mayRestore) {
  const { entry, trashed: e } = item
  const facts = [
    [entry.type === 'selection' ? 'From' : 'Path', e?.path],
    ['Size', bytes(entry.size) + (e?.entries ? ' in ' + count(e.entries, 'item') : '')],
    [e?.replaced ? 'Replaced' : 'Deleted', when(e?.deleted) + (e?.user_name ? ' by ' + e.user_name : '')],
    ['Kept until', when(e?.expires)],
  ]
  return ask({
    title: entry.name,
    label: mayRestore ? 'Restore' : 'Close',
    text: h(
      'dl',
      facts.map(([name, value]) => [h('dt', name), h('dd', value)]),
    ),
    command: () => `strake trash restore ${idFlags([item])}${flag(here)}`,
    go: () => mayRestore,
  })
}

// purge deletes entries for good, after a question that names them.
/** @param {Here} here @param {Item[]} items */
function purge(here, items) {
  const size = bytes(items.reduce((sum, i) => sum + i.entry.size, 0))
  return ask({
    title: `Delete ${items.length === 1 ? items[0].entry.name : count(items.length, 'entry', 'entries')} permanently`,
    label: 'Delete permanently',
    danger: true,
    text: [
      h(
        'ul.subjects',
        items.slice(0, maxNamed).map(i => h('li', i.entry.name)),
        items.length > maxNamed && h('li', `and ${count(items.length - maxNamed, 'other')}`),
      ),
      `That is ${size}. It cannot be undone, except from a snapshot. The rest of the trash stays.`,
    ],
    command: () => `strake trash empty ${idFlags(items)}${flag(here)}`,
    go: async () => {
      for (const ids of inRequests(idsOf(items))) await post('admin/trash/purge', { volume: here.volume, ids })
      toast(`${count(items.length, 'entry', 'entries')} deleted permanently.`)
    },
  })
}
