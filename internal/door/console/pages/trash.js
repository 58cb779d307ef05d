// The trash of a folder.
import { h, bytes, time, sh, section, table, command } from './dom.js'
import { get, post, mayWrite, mayAdmin } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { button, redraw } from './page.js'
import { asText, flag, hash } from './paths.js'
import { member } from './rights.js'

/** @param {HTMLElement} main @param {Here} here @param {string | undefined} home */
export async function trash(main, here, home) {
  const path = asText(here.names)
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
                }).then(ok => ok && redraw()),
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
            button('Restore', async () => {
              toast(`${(await restore(here.volume, e)).path} is back.`)
              return true
            }),
        ]),
        'Nothing was deleted lately, or the policy keeps no trash.',
      ),
      t.entries.length > 0 && h('div.row', command(`strake trash restore ${sh(t.entries[0].path)}${flag(here)}`)),
    ),
  )
}

// restore brings an entry back. A file whose name is taken, as after it was replaced, gets another name.
/** @param {string} volume @param {{ ino: number, path: string, type: string }} entry */
async function restore(volume, { ino, path, type }) {
  for (let n = 0; ; n++) {
    const to = n ? path.replace(/([^/])(\.[^./]*)?$/, `$1 (restored${n > 1 ? ' ' + n : ''})$2`) : undefined
    try {
      return await post('admin/trash/restore', { volume, ino, to })
    } catch (e) {
      if (e.kind !== 'file exists' || type === 'directory' || n === 100) throw e
    }
  }
}
