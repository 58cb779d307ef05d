// What programs sign in with: the access keys of users, and tokens.
import { h, section, heading, table, time, sh, none } from './dom.js'
import { get, post } from './api.js'
import { ask, tell } from './ask.js'
import { askDelete } from './grants.js'
import { inDays } from './link.js'
import { act, button } from './page.js'

/** @param {Api.AccessKey} k */
export const keyLine = k =>
  h(
    'small',
    'Key ',
    h('code', k.id),
    k.note && ' ' + k.note,
    k.disabled && h('span.warn', ' disabled'),
    !none(k.expires) && [' until ', time(k.expires)],
    ' ',
    h(
      'button.quiet',
      { onclick: act(() => post('admin/access-keys/set', { id: k.id, disabled: !k.disabled })) },
      k.disabled ? 'enable' : 'disable',
    ),
    h(
      'button.quiet',
      {
        onclick: act(() =>
          askDelete('access-key', 'admin/access-keys/delete', k.id, 'Programs that use it stop working.'),
        ),
      },
      'delete',
    ),
  )

// showKey waits for the redraw that follows a change, which closes all dialogs.
/** @param {Api.AccessKey} k */
export function showKey(k) {
  setTimeout(() =>
    tell('The access key', 'The secret is not shown again. It signs in to S3, WebDAV and this console.', {
      'Access key': k.id,
      Secret: k.secret ?? '',
    }),
  )
}

/** @param {Api.User} u */
export const makeKey = u =>
  ask({
    title: `New access key of ${u.name}`,
    label: 'Make it',
    fields: [
      { name: 'note', label: 'What it is for' },
      {
        name: 'days',
        label: 'Days until it expires',
        placeholder: 'Never',
        check: v => (/^[1-9]\d{0,4}$/.test(v) ? '' : 'Enter a number of days.'),
      },
    ],
    command: v =>
      `strake access-key create ${sh(u.name)}${v.note ? ' --note ' + sh(v.note) : ''}${v.days ? ` --expires-in ${v.days}d` : ''}`,
    go: v =>
      post('admin/access-keys', { user: u.name, note: v.note, ...(v.days && { expires: inDays(v.days) }) }).then(
        showKey,
      ),
  })

export async function tokenSection() {
  const { tokens: list } = await get('admin/tokens')
  const make = () =>
    ask({
      title: 'New token',
      label: 'Make it',
      text: 'For programs that use the HTTP interface, and for this console.',
      fields: [
        { name: 'name', label: 'Name', required: true, rest: true },
        {
          name: 'role',
          label: 'May',
          choices: [
            ['read', 'read'],
            ['write', 'read and write'],
            ['admin', 'everything'],
          ],
          value: 'write',
        },
      ],
      command: v => `strake token create ${sh(v.name || 'NAME')} --role ${v.role}`,
      go: async v => {
        const t = await post('admin/tokens', { name: v.name, role: v.role })
        setTimeout(() => tell('The token', 'It is not shown again.', { [t.name]: t.secret ?? '' }))
        return true
      },
    })
  return section(
    '',
    heading('Tokens', button('New token…', make)),
    table(
      ['Token', 'May', 'Volumes', 'Made', ''],
      list.map(t => [
        h('b', t.name),
        t.role,
        (t.volumes || ['all']).join(', '),
        time(t.created),
        button('Delete…', () =>
          askDelete(
            'token',
            'admin/tokens/delete',
            t.name,
            'Programs that use it stop working. Its console sessions end.',
          ),
        ),
      ]),
    ),
  )
}
