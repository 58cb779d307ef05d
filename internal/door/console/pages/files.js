// Files: look, bring in, take out, move, get back.
import { h, put, bytes, count, time, sh, section, table, command } from './dom.js'
import { get, post, request, mayWrite, mayAdmin } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { encoded, shown, asText, field, url } from './paths.js'
import { upload, fromDrop, fromInput } from './upload.js'
import { details } from './file.js'
import { listing, folderFeed, searchFeed } from './listing.js'
import { viewable } from './preview.js'
import { member, rights, self } from './rights.js'
import { places } from './sharing.js'
import { view } from './viewer.js'

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const i = await self(),
    { volumes } = i
  if (signal.aborted) return
  if (!at.rest.some(Boolean) && member() && i.home) {
    // a member begins in their own folder
    at.rest = [volumes[0], ...i.home.split('/').filter(Boolean)].map(encodeURIComponent)
    history.replaceState(null, '', '#files/' + at.rest.join('/'))
  }
  const volume = at.rest.length && at.rest[0] ? shown(at.rest[0]) : volumes[0]
  const here = { volume, names: at.rest.slice(1).filter(Boolean), main: volume === volumes[0] }
  main.append(
    h(
      'div.row.head',
      crumbs(here),
      volumes.length > 1 &&
        h(
          'select',
          {
            'aria-label': 'Volume',
            onchange: e => {
              location.hash = '#files/' + encodeURIComponent(e.target.value)
            },
          },
          volumes.map(v => h('option', { selected: v === volume }, v)),
        ),
    ),
  )
  main.append(places(i))
  if (at.query.has('trash')) return trash(main, here, i.home)
  await browse(main, here, at.query, signal)
}

/** @param {Here} here */
export const hash = here => '#files/' + [encodeURIComponent(here.volume), ...here.names].join('/')
// flag is how commands name the volume.
/** @param {InVolume} here */
export const flag = here => (here.main ? '' : ' -V ' + sh(here.volume))

/** @param {Here} here */
function crumbs(here) {
  const below = here.names.map((n, i) => [
    ' / ',
    h('a', { href: hash({ ...here, names: here.names.slice(0, i + 1) }) }, shown(n)),
  ])
  return h('h1.crumbs', h('a', { href: hash({ ...here, names: [] }) }, here.volume), below)
}

/** @param {HTMLElement} main @param {Here} here @param {URLSearchParams} query @param {AbortSignal} signal */
async function browse(main, here, query, signal) {
  const again = () => {
    window.dispatchEvent(new HashChangeEvent('hashchange'))
  }
  const may = await rights(here.volume, here.names)
  if (signal.aborted) return
  /** @type {Set<Api.Meta>} */
  const chosen = new Set()
  const bulk = h('span'),
    uploads = h('div'),
    list = h('section.files')
  /** @param {boolean} multiple */
  const pick = multiple => {
    const input = h('input', {
      type: 'file',
      multiple: true,
      webkitdirectory: !multiple,
      onchange: () => attempt(() => bring(fromInput(input))),
    })
    input.click()
  }
  /** @param {Uploads} what */
  const bring = async what => {
    const folders = await upload(here.volume, here.names, what, uploads, signal)
    if (folders.length)
      await post('batch', {
        volume: here.volume,
        ops: folders.map(f => ({
          op: 'mkdir',
          parents: true,
          ...field('path', [...here.names, ...f.map(encodeURIComponent)]),
        })),
      })
    again()
  }
  const showBulk = () => {
    const n = count(chosen.size, 'item'),
      act = (/** @type {(here: Here, entries: Api.Meta[]) => Promise<unknown>} */ fn) => () =>
        attempt(() => fn(here, [...chosen]).then(ok => ok && again()))
    put(
      bulk,
      chosen.size > 0 && [
        h('button', { onclick: act(remove) }, 'Delete ' + n),
        ' ',
        h('button', { onclick: act(move) }, 'Move ' + n),
      ],
    )
  }
  /** @param {Item} item @param {boolean} yes */
  const choose = (item, yes) => {
    chosen[yes ? 'add' : 'delete'](item.entry)
    showBulk()
  }
  /** @param {Item} item */
  const about = item => details(item.folder, item.entry, again)

  const search = h('input', {
    type: 'search',
    value: query.get('find') || '',
    placeholder: here.names.length ? 'Search this folder' : 'Search all files',
    'aria-label': 'Search by name',
    'aria-describedby': 'search-note',
    autocapitalize: 'none',
    spellcheck: 'false',
  })
  const note = h('div', { id: 'search-note' })
  const views = ['List', 'Grid'].map(name =>
    h(
      'button',
      {
        onclick: () => {
          chosenView(name)
          attempt(show)
        },
      },
      name,
    ),
  )
  main.append(
    h(
      'div.row',
      may.write && [
        h('button.primary', { onclick: () => pick(true) }, 'Upload files'),
        h('button', { onclick: () => pick(false) }, 'Upload a folder'),
        h('button', { onclick: () => attempt(() => makeFolder(here).then(ok => ok && again())) }, 'New folder'),
      ],
      may.list &&
        may.read &&
        h('a.button', { href: url('archive', here.volume, here.names), download: true }, 'Download all'),
      may.list && h('button', { onclick: () => attempt(() => details(here, null, again)) }, 'This folder…'),
      h('a.button', { href: hash(here) + '?trash' }, 'Trash'),
      bulk,
    ),
    uploads,
    h('div.row.finder', { role: 'search' }, search, h('div.switch', views)),
    note,
    list,
  )

  let showing = new AbortController(),
    typing = 0,
    shownFor = ''
  let queried = String(query) !== '' // not by location, which may already be that of the next page
  signal.addEventListener('abort', () => {
    showing.abort()
    clearTimeout(typing)
  })
  async function show() {
    showing.abort()
    showing = new AbortController()
    shownFor = search.value.trim()
    const name = shownFor,
      asked = name && '?' + new URLSearchParams({ find: name }),
      ends = showing.signal
    if (!signal.aborted && (queried || name)) history.replaceState(null, '', hash(here) + asked) // so that going back finds the results again
    queried = name !== ''
    for (const b of views) b.setAttribute('aria-pressed', String(b.textContent === chosenView()))
    chosen.clear()
    showBulk()
    search.removeAttribute('aria-invalid')
    put(
      note,
      name &&
        h(
          'div.row',
          here.names.length > 0 && h('a', { href: hash({ ...here, names: [] }) + asked }, 'Search all folders'),
          command(
            `strake find${flag(here)}${name.startsWith('-') ? ' --' : ''} ${sh(name)} ${sh(asText(here.names) ?? 'PATH')}`,
          ),
        ),
    )
    const feed = name
      ? searchFeed(here, name, ends)
      : folderFeed(here, ends, 'There is nothing here.' + (may.write ? ' Drop files or folders to bring them in.' : ''))
    /** @param {Item} item */
    const open = item => (viewable(item.entry) ? view(feed, item, about, ends) : about(item))
    try {
      await listing(
        list,
        feed,
        chosenView() === 'Grid',
        { hash, open, details: about, choose: may.delete && !name && choose },
        ends,
      )
    } catch (e) {
      if (ends.aborted) return
      list.replaceChildren()
      search.setAttribute('aria-invalid', String(e.field === 'name'))
      note.replaceChildren(h('p.error', { role: 'alert' }, e.message))
    }
  }
  const typed = () => {
    clearTimeout(typing)
    if (search.value.trim() !== shownFor) attempt(show)
  }
  search.addEventListener('input', () => {
    clearTimeout(typing)
    typing = setTimeout(typed, 300)
  })
  search.addEventListener('keydown', e => {
    if (e.key === 'Enter') typed()
  })
  await show()

  if (!may.write) return
  main.addEventListener(
    'dragover',
    e => {
      e.preventDefault()
      list.classList.add('over')
    },
    { signal },
  )
  main.addEventListener('dragleave', () => list.classList.remove('over'), { signal })
  main.addEventListener(
    'drop',
    e => {
      e.preventDefault()
      list.classList.remove('over')
      attempt(async () => e.dataTransfer && bring(await fromDrop(e.dataTransfer)))
    },
    { signal },
  )
}

let viewName = 'List'

// chosenView is List or Grid. The browser remembers the choice, if it lets pages store anything.
/** @param {string} [name] */
function chosenView(name) {
  viewName = name || viewName
  try {
    if (name) localStorage.setItem('files-view', name)
    return localStorage.getItem('files-view') || viewName
  } catch {
    return viewName
  }
}

/** @type {Pick<Field, 'check'>} */
const plain = {
  check: v =>
    v.includes('/') || v === '.' || v === '..'
      ? 'A name cannot contain a slash.'
      : new TextEncoder().encode(v).length > 255
        ? 'A name has at most 255 bytes.'
        : '',
}

/** @param {Here} here */
function makeFolder(here) {
  return ask({
    title: 'New folder',
    label: 'Make it',
    fields: [{ name: 'name', label: 'Name', required: true, ...plain, rest: true }],
    command: v =>
      `strake mkdir ${sh((asText(here.names) || '').replace(/^\/$/, '') + '/' + (v.name || 'NAME'))}${flag(here)}`,
    go: v =>
      post('batch', {
        volume: here.volume,
        ops: [{ op: 'mkdir', ...field('path', [...here.names, encodeURIComponent(v.name)]) }],
      }),
  })
}

/** @param {Here} here @param {Api.Meta[]} entries */
export function remove(here, entries) {
  const names = entries.map(e => sh(asText([...here.names, encoded(e)]) || 'PATH'))
  return ask({
    title: entries.length === 1 ? `Delete ${entries[0].name}` : `Delete ${count(entries.length, 'item')}`,
    label: 'Delete',
    danger: true,
    text: 'It goes to the trash, if the policy of the folder keeps one.',
    command: () => `strake rm -r ${names.slice(0, 20).join(' ')}${names.length > 20 ? ' …' : ''}${flag(here)}`,
    go: async (_, say) => {
      for (const [i, e] of entries.entries()) {
        say(`${i} of ${entries.length}`)
        await request('DELETE', url('files', here.volume, [...here.names, encoded(e)], { recursive: true }))
      }
      return true
    },
  })
}

/** @param {Here} here @param {Api.Meta[]} entries */
export function move(here, entries) {
  const single = entries.length === 1,
    from = asText(here.names) ?? ''
  return ask({
    title: single ? `Move or rename ${entries[0].name}` : `Move ${count(entries.length, 'item')}`,
    label: 'Move',
    fields: [
      {
        name: 'to',
        label: single ? 'New path' : 'To the folder',
        required: true,
        value: single ? (from === '/' ? '' : from) + '/' + entries[0].name : from,
        check: v => (v.startsWith('/') ? '' : 'Enter a path from the root of the volume, as in /photos/2026.'),
        rest: true,
      },
    ],
    command: v =>
      `strake mv ${entries
        .slice(0, 20)
        .map(e => sh(asText([...here.names, encoded(e)]) || 'PATH'))
        .join(' ')} ${sh(v.to || 'PATH')}${flag(here)}`,
    go: async v => {
      const to = v.to.split('/').filter(Boolean).map(encodeURIComponent)
      const ops = entries.map(e => ({
        op: 'rename',
        ...field('path', [...here.names, encoded(e)]),
        ...field('to', single ? to : [...to, encoded(e)]),
      }))
      for (const op of ops) {
        const target = (op.to ?? '').split('/').filter(Boolean).map(encodeURIComponent)
        if (
          op.to &&
          (await request('GET', url('meta', here.volume, target)).then(
            () => true,
            e => {
              if (e.status !== 404) throw e
            },
          ))
        )
          throw new Error(`${op.to} is there already.`)
      }
      await post('batch', { volume: here.volume, ops })
      return true
    },
  })
}

/** @param {HTMLElement} main @param {Here} here @param {string | undefined} home */
async function trash(main, here, home) {
  const path = asText(here.names)
  const again = () => {
    window.dispatchEvent(new HashChangeEvent('hashchange'))
  }
  const t = await get('admin/trash', {
    volume: here.volume,
    thrown: true,
    limit: 1000,
    path: here.names.length ? path : '',
  })
  const own = member() && home && here.main && t.entries.some(e => e.path.startsWith(home + '/'))
  main.append(
    h(
      'div.row',
      h('a.button', { href: hash(here) }, 'Back to the files'),
      (own || (mayAdmin() && t.entries.length > 0)) &&
        h(
          'button',
          {
            onclick: () =>
              attempt(() =>
                ask({
                  title: 'Empty the trash',
                  label: 'Empty it',
                  danger: true,
                  text: `Everything in the trash of ${own ? home + ' and its folders' : 'this volume'} is deleted permanently, except from snapshots.`,
                  command: () => 'strake trash empty' + flag(here),
                  go: () => post('admin/trash/empty', { volume: here.volume }),
                }).then(ok => ok && again()),
              ),
          },
          'Empty the trash…',
        ),
    ),
    section(
      here.names.length ? 'What was deleted from here' : 'What was deleted',
      table(
        ['Name', 'Deleted', 'Kept until', 'Size', ''],
        t.entries.map(e => [
          e.path + (e.type === 'directory' ? '/' : ''),
          time(e.deleted),
          time(e.expires),
          bytes(e.bytes ?? e.size),
          (mayWrite() || member()) &&
            h(
              'button',
              {
                onclick: () =>
                  attempt(async () => {
                    const r = await post('admin/trash/restore', { volume: here.volume, ino: e.ino })
                    toast(`${r.path} is back.`)
                    again()
                  }),
              },
              'Restore',
            ),
        ]),
        'Nothing was deleted lately, or the policy keeps no trash.',
      ),
      t.entries.length > 0 && h('div.row', command(`strake trash restore ${sh(t.entries[0].path)}${flag(here)}`)),
    ),
  )
}
