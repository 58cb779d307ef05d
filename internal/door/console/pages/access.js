// Sharing: the shared folders, the links, and who can reach a path by these or any other way.
import { h, section, heading, sh } from './dom.js'
import { get } from './api.js'
import { form } from './form.js'
import { button } from './page.js'
import { pickPath } from './picker.js'
import { self } from './rights.js'
import { kinds, grantee } from './grants.js'
import { endButton, linkList } from './link.js'
import { shareFolder, shareList } from './sharing.js'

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
  const [first] = i.volumes,
    owner = i.admin || i.home
  const [shares, links] = await Promise.all([owner && shareList(first), linkList()])
  if (shares)
    main.append(
      section(
        '',
        heading(
          'Shared folders',
          button('Share a folder…', () => shareFolder({ volume: first, main: true })),
        ),
        shares,
      ),
    )
  main.append(links)
  if (!owner) return

  const volume = at.query.get('volume') || first,
    answer = h('div.answer')
  const question = form({
    id: 'access',
    label: 'Show',
    fields: [
      {
        name: 'path',
        label: 'File or folder',
        required: true,
        value: at.query.get('path') || i.home || '/',
        browse: from => pickPath(volume, from, { files: true }),
      },
    ],
    command: v => `strake access ${sh(v.path || 'PATH')}${volume === first ? '' : ' -V ' + sh(volume)}`,
    go: async ({ path }) => {
      answer.replaceChildren()
      const { grants } = await get('access', { volume, path })
      if (!answer.isConnected) return
      history.replaceState(null, '', '#sharing?' + new URLSearchParams({ volume, path }))
      answer.append(
        h('h2', 'Who can reach ' + path),
        grants.length ? h('ul.people', grants.map(row)) : h('p', 'Only the server itself.'),
      )
      answer.scrollIntoView({ block: 'nearest' })
    },
  })
  main.append(section('Who has access', question, answer))
  if (at.query.has('path') && question.isConnected) question.requestSubmit()
}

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
    g.kind === 'link' && endButton(g),
  )
