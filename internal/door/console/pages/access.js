// Access: who can reach a path, and why.
import { h, section, sh, command } from './dom.js'
import { get, post } from './api.js'
import { ask, attempt } from './ask.js'
import { self } from './rights.js'
import { kinds, grantee } from './grants.js'

/** @type {Record<string, string>} */
const may = {
  read: 'read',
  write: 'read and write',
  upload: 'only add files',
  partly: 'use a part, or under conditions',
}

/** @param {HTMLElement} main @param {Place} at */
export default async function open(main, at) {
  const i = await self()
  const volume = at.query.get('volume') || i.volumes[0],
    path = at.query.get('path') || i.home || '/'
  const flag = volume === i.volumes[0] ? '' : ' -V ' + sh(volume)
  const field = h('input', { id: 'path', value: path, required: true })
  /** @param {Event} e */
  const go = e => {
    e.preventDefault()
    location.hash = 'access?' + new URLSearchParams({ volume, path: field.value })
  }
  const body = h('div')
  /** @param {Api.Grant} g */
  const end = g =>
    attempt(async () => {
      const go = () => post('admin/shares/delete', { id: g.id })
      if (
        await ask({
          title: 'End the link',
          danger: true,
          text: `The link no longer gives access to ${g.path}.`,
          command: () => `strake link remove ${g.id}`,
          go,
        })
      )
        await draw()
    })
  /** @param {Api.Grant} g */
  const row = g =>
    h(
      'li',
      h(
        'div',
        h('b', kinds[g.kind] || g.kind),
        ' ',
        grantee(g),
        h('small', [g.access && 'May ' + may[g.access], g.path && 'at ' + g.path].filter(Boolean).join(' ')),
        h('small', g.why),
      ),
      g.kind === 'link' && h('button', { onclick: () => end(g) }, 'End it…'),
    )
  const draw = async () => {
    const { grants } = await get('access', { volume, path })
    body.replaceChildren(grants.length ? h('ul.people', grants.map(row)) : h('p', 'Only the server itself.'))
  }
  main.append(
    h('h1', 'Access'),
    h(
      'form.row',
      { onsubmit: go },
      h('div.field', h('label', { for: 'path' }, 'File or folder'), field),
      h('button', 'Show'),
    ),
  )
  await draw()
  main.append(section('Who can reach ' + path, body, command(`strake access ${sh(path)}${flag}`)))
}
