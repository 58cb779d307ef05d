// The folder picker, and the names of new folders.
import { h, sh } from './dom.js'
import { post, request } from './api.js'
import { ask, attempt } from './ask.js'
import { icon, typeOf } from './icons.js'
import { asText, encoded, field, flag, fromText, shown, url } from './paths.js'
import { rights, self } from './rights.js'

// checkName says what is wrong with the name of a file, if anything.
/** @param {string} name */
export function checkName(name) {
  if (name.includes('/')) return 'A name cannot contain a slash.'
  if (name === '.' || name === '..') return 'A name cannot be one or two dots.'
  return new TextEncoder().encode(name).length > 255 ? 'This name is too long: the limit is 255 bytes.' : ''
}

export const nameTaken = 'This name is already taken.'

// makeFolder asks for a name, and returns the path of the new folder.
/** @param {Here} here */
export function makeFolder(here) {
  /** @param {string} name */
  const path = name => [...here.names, encodeURIComponent(name)]
  return ask({
    title: 'New folder',
    label: 'Make it',
    fields: [{ name: 'name', label: 'Name', required: true, check: checkName, rest: true }],
    command: v => `strake mkdir ${sh(asText(path(v.name || 'NAME')) ?? 'PATH')}${flag(here)}`,
    go: async v => {
      await post('batch', { volume: here.volume, ops: [{ op: 'mkdir', ...field('path', path(v.name)) }] }).catch(e => {
        throw e.kind === 'file exists' ? Object.assign(e, { message: nameTaken }) : e
      })
      return path(v.name)
    },
  })
}

/**
 * @typedef {object} Options
 * @property {string} title
 * @property {string} label
 * @property {boolean} [files] a file can be chosen, too
 * @property {(names: string[]) => boolean} [barred] folders that cannot be opened
 * @property {(names: string[], may: Api.Rights) => string | false} [check] says why a choice is refused
 * @property {(names: string[]) => string} [command]
 */

// pickFolder browses a volume from start, or from the nearest folder above it. It returns the chosen path, or
// undefined if the person cancels.
/** @param {Here} start @param {Options} options */
export async function pickFolder(start, { title, label, files, barred, check, command }) {
  const { volume } = start
  let chosen = start.names,
    latest = 0
  /** @type {Promise<unknown>} */
  let opening = Promise.resolve()
  const box = h('div.picker'),
    error = h('p.error', { role: 'alert' })
  /** @param {Part} content @param {Action} fn */
  const button = (content, fn) => h('button', { type: 'button', onclick: () => attempt(fn) }, content)
  /** @param {Part} content @param {string[]} names */
  const link = (content, names) => button(content, () => visit(names))
  /** @param {string[]} names */
  function visit(names) {
    opening = open(names)
    opening.catch(e => error.replaceChildren(e.message))
  }
  /** @param {string[]} names */
  function choose(names) {
    chosen = names
    box.dispatchEvent(new Event('input', { bubbles: true })) // the form shows the command again
  }

  /** @param {string[]} folder @param {Api.Meta} entry */
  function row(folder, entry) {
    const names = [...folder, encoded(entry)],
      content = [icon(typeOf(entry)), h('bdi', { dir: 'ltr' }, entry.name)]
    if (entry.type === 'directory') return link([content, { disabled: barred?.(names) }], names)
    return files && h('label', content, h('input', { type: 'radio', name: 'file', onchange: () => choose(names) }))
  }
  /** @param {string[]} names @returns {Promise<HTMLElement[]>} */
  async function rows(names, after = '') {
    /** @type {Api.Listing} */
    const page = await (await request('GET', url('ls', volume, names, { order: 'natural', after }))).json()
    const wanted = files || page.order === 'name' || page.entries.at(-1)?.type === 'directory' // folders come first
    const more = button('Show more', async () => more.replaceWith(...(await rows(names, page.next))))
    return [...page.entries.map(e => row(names, e)), page.next && wanted && more].filter(Boolean)
  }
  /** @param {string[]} names */
  async function open(names) {
    const mine = ++latest
    const [entries, may] = await Promise.all([rows(names), rights(volume, names)])
    if (mine !== latest) return
    const list = h('div.entries', { tabindex: '-1', role: 'group', 'aria-label': 'Content of the folder' }, entries)
    if (!entries.length) list.append(h('p', files ? 'This folder is empty.' : 'There are no folders in here.'))
    const trail = [volume, ...names.map(shown)].map((name, i) => [i > 0 && '/', link(name, names.slice(0, i))])
    const up = link([icon('up'), { 'aria-label': 'Parent folder', disabled: !names.length }], names.slice(0, -1))
    const create = button('New folder', () => makeFolder({ ...start, names }).then(made => made && visit(made)))
    for (const old of box.closest('form')?.querySelectorAll('.error') ?? []) old.replaceChildren()
    box.replaceChildren(h('div.trail', up, trail), list, error, h('div.row', may.write && create, shortcuts))
    list.focus()
    choose(names)
  }

  const i = await self()
  const shared = new Set(i.shared.filter(s => s.volume === volume).map(s => s.path))
  const shortcuts = [
    i.home && start.main && link([{ class: 'quiet' }, 'My folder'], fromText(i.home)),
    [...shared].map(path => link([{ class: 'quiet' }, path.split('/').at(-1) || volume], fromText(path))),
  ]
  /** @param {string[]} names @returns {Promise<void>} */
  const nearest = names => open(names).catch(e => (names.length ? nearest(names.slice(0, -1)) : Promise.reject(e)))
  await nearest(start.names)
  return ask({
    title,
    label,
    text: box,
    command: command && (() => command(chosen)),
    go: async () => {
      await opening // a quick second click means the folder that was clicked, not its parent
      const names = chosen,
        refusal = check?.(names, await rights(volume, names))
      if (refusal) throw new Error(refusal)
      return names
    },
  })
}

// pickPath is pickFolder for a field that holds a path as text. The volume '' is the default one.
/** @param {string} volume @param {string} current */
export async function pickPath(volume, current, { files = false } = {}) {
  const [first] = (await self()).volumes
  const start = { volume: volume || first, main: !volume || volume === first, names: fromText(current) }
  const names = await pickFolder(start, {
    title: files ? 'Choose a file or folder' : 'Choose a folder',
    label: 'Choose',
    files,
    check: names => asText(names) === undefined && 'This name is not valid UTF-8. Rename it first.',
  })
  return names && asText(names)
}
