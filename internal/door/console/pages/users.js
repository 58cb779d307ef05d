// Users: who signs in, with what, what they may do, and what they did.
import { h, section, table, time, sh, none } from './dom.js'
import { get, post } from './api.js'
import { ask, attempt, tell } from './ask.js'
import { linkList } from './link.js'
import { sayEnded } from './grants.js'

/** @type {[name: string, title: string, show: (at: Place) => Promise<HTMLElement>][]} */
const tabs = [
  ['people', 'Users', people],
  ['groups', 'Groups', groups],
  ['policies', 'Access policies', policies],
  ['tokens', 'Tokens', tokens],
  ['links', 'Links', linkList],
  ['log', 'Audit log', log],
]
const again = () => {
  window.dispatchEvent(new HashChangeEvent('hashchange'))
}
/** @param {Action} fn */
const act = fn => () =>
  attempt(async () => {
    if (await fn()) again()
  })
/** @param {string} text */
const words = text => text.split(/[\s,]+/).filter(Boolean)

/** @param {HTMLElement} main @param {Place} at */
export default async function open(main, at) {
  const chosen = tabs.find(([name]) => name === at.rest[0]) || tabs[0]
  main.append(
    h('h1', 'Users'),
    h(
      'div.tabs',
      tabs.map(t => h('a', { href: '#users/' + t[0], 'aria-current': t === chosen ? 'true' : null }, t[1])),
    ),
  )
  main.append(await chosen[2](at))
}

/**
 * @template {Api.Route<'post'>} R
 * @param {string} title
 * @param {string} text
 * @param {string} typed
 * @param {R} path
 * @param {Api.Body<R>} body
 */
function danger(title, text, typed, path, body) {
  return act(() =>
    ask({
      title,
      text,
      label: 'Delete',
      danger: true,
      command: () => typed,
      go: async () => {
        sayEnded(/** @type {Partial<Api.Revoked>} */ (await post(path, body)))
        return true
      },
    }),
  )
}

async function people() {
  const [{ users }, { access_keys: keys }] = await Promise.all([get('admin/users'), get('admin/access-keys')])
  return section(
    '',
    h(
      'div.row.head',
      h('h2', 'Users and their access keys'),
      h('button.primary', { onclick: act(makeUser) }, 'New user…'),
    ),
    table(
      ['User', 'May', 'Groups', 'Access keys', ''],
      users.map(u => [
        [
          h('b', u.name),
          u.disabled && h('small.warn', ' disabled'),
          h('br'),
          h('small', `number ${u.uid}:${u.gid} on files`),
        ],
        u.policies.join(', ') || 'nothing by themselves',
        u.groups.join(', '),
        [
          keys
            .filter(k => k.user === u.name)
            .map(k =>
              h(
                'div',
                h('code', k.id),
                k.note && ' ' + k.note,
                k.disabled && h('small.warn', ' disabled'),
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
                    onclick: danger(
                      `Delete the key ${k.id}`,
                      'Programs that use it stop working.',
                      `strake access-key remove ${k.id}`,
                      'admin/access-keys/delete',
                      { name: k.id },
                    ),
                  },
                  'delete',
                ),
              ),
            ),
          h('button.quiet', { onclick: act(() => makeKey(u)) }, 'new key'),
        ],
        [
          h('button', { onclick: act(() => setUser(u)) }, 'Change…'),
          h(
            'button',
            {
              onclick: danger(
                `Delete ${u.name}`,
                'All access keys go. Files stay.',
                `strake user remove ${sh(u.name)}`,
                'admin/users/delete',
                { name: u.name },
              ),
            },
            'Delete…',
          ),
        ],
      ]),
    ),
  )
}

/** @param {Api.AccessKey} k */
const secretOnce = k =>
  setTimeout(() =>
    tell('The access key', 'The secret is not shown again. With it, people sign in to S3, WebDAV and this console.', {
      'Access key': k.id,
      Secret: k.secret ?? '',
    }),
  )

function makeUser() {
  return ask({
    title: 'New user',
    label: 'Make it',
    fields: [
      { name: 'name', label: 'Name', required: true, rest: true },
      {
        name: 'policies',
        label: 'May',
        value: 'readwrite',
        hint: 'Access policies such as readonly, readwrite or admin, with spaces between.',
      },
      { name: 'groups', label: 'Groups' },
    ],
    command: v =>
      `strake user create ${sh(v.name || 'NAME')}` +
      words(v.policies)
        .map(p => ' --policy ' + sh(p))
        .join('') +
      words(v.groups)
        .map(g => ' --group ' + sh(g))
        .join(''),
    go: async v => {
      const r = await post('admin/users', { name: v.name, policies: words(v.policies), groups: words(v.groups) })
      if (r.access_key) secretOnce(r.access_key)
      return true
    },
  })
}

/** @param {Api.User} u */
function setUser(u) {
  /** @param {string[]} a @param {string[]} b */
  const without = (a, b) => a.filter(x => !b.includes(x))
  /** @param {Values} v */
  const change = v => ({
    policies: without(words(v.policies), u.policies),
    no_policies: without(u.policies, words(v.policies)),
    groups: without(words(v.groups), u.groups),
    leave_groups: without(u.groups, words(v.groups)),
  })
  return ask({
    title: `Change ${u.name}`,
    label: 'Change it',
    fields: [
      { name: 'policies', label: 'May', value: u.policies.join(' ') },
      { name: 'groups', label: 'Groups', value: u.groups.join(' ') },
      { name: 'disabled', label: 'May not sign in', type: 'checkbox', value: u.disabled },
    ],
    command: v => {
      const c = change(v)
      return (
        `strake user set ${sh(u.name)}` +
        Object.entries({ policy: c.policies, 'no-policy': c.no_policies, group: c.groups, 'no-group': c.leave_groups })
          .flatMap(([f, l]) => l.map(x => ` --${f} ${sh(x)}`))
          .join('') +
        (v.disabled === !!u.disabled ? '' : v.disabled ? ' --disable' : ' --enable')
      )
    },
    go: async v => {
      await post('admin/users/set', { name: u.name, ...change(v), disabled: v.disabled })
      return true
    },
  })
}

/** @param {Api.User} u */
function makeKey(u) {
  return ask({
    title: `New access key of ${u.name}`,
    label: 'Make it',
    fields: [
      { name: 'note', label: 'What it is for' },
      {
        name: 'days',
        label: 'Days for which it works',
        hint: 'Empty: for ever.',
        check: x => (/^\d+$/.test(x) ? '' : 'Enter a number of days.'),
      },
    ],
    command: v =>
      `strake access-key create ${sh(u.name)}${v.note ? ' --note ' + sh(v.note) : ''}${v.days ? ` --expires-in ${v.days}d` : ''}`,
    go: async v => {
      secretOnce(
        await post('admin/access-keys', {
          user: u.name,
          note: v.note,
          ...(v.days && { expires: new Date(Date.now() + Number(v.days) * 864e5).toISOString() }),
        }),
      )
      return true
    },
  })
}

async function groups() {
  const { groups: list } = await get('admin/groups')
  /** @param {Pick<Api.Group, 'name' | 'policies'>} g */
  const make = (g = { name: '', policies: [] }) =>
    ask({
      title: g.name ? `Change ${g.name}` : 'New group',
      label: g.name ? 'Change it' : 'Make it',
      fields: [
        !g.name && { name: 'name', label: 'Name', required: true, rest: true },
        { name: 'policies', label: 'Members may', value: g.policies.join(' '), hint: 'Access policies.' },
      ].filter(Boolean),
      command: v =>
        `strake group ${g.name ? 'set' : 'create'} ${sh(g.name || v.name || 'NAME')}` +
        words(v.policies)
          .filter(p => !g.policies.includes(p))
          .map(p => ' --policy ' + sh(p))
          .join('') +
        g.policies
          .filter(p => !words(v.policies).includes(p))
          .map(p => ' --no-policy ' + sh(p))
          .join(''),
      go: async v => {
        const now = words(v.policies)
        if (g.name)
          await post('admin/groups/set', {
            name: g.name,
            policies: now.filter(p => !g.policies.includes(p)),
            no_policies: g.policies.filter(p => !now.includes(p)),
          })
        else await post('admin/groups', { name: v.name, policies: now })
        return true
      },
    })
  return section(
    '',
    h('div.row.head', h('h2', 'Groups'), h('button.primary', { onclick: act(() => make()) }, 'New group…')),
    table(
      ['Group', 'Members may', 'Members', ''],
      list.map(g => [
        g.name,
        g.policies.join(', '),
        g.members.join(', '),
        [
          h('button', { onclick: act(() => make(g)) }, 'Change…'),
          h(
            'button',
            {
              onclick: danger(`Delete ${g.name}`, '', `strake group remove ${sh(g.name)}`, 'admin/groups/delete', {
                name: g.name,
              }),
            },
            'Delete…',
          ),
        ],
      ]),
      'There is no group yet.',
    ),
  )
}

async function policies() {
  const { policies: list } = await get('admin/access-policies')
  /** @param {string} [name] */
  const edit = async name => {
    const text = name
      ? (await get('admin/access-policies/show', { name })).text
      : '{\n  "Version": "2012-10-17",\n  "Statement": [{\n    "Effect": "Allow",\n    "Action": ["s3:GetObject", "s3:ListBucket"],\n    "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]\n  }]\n}'
    let pretty = text
    try {
      pretty = JSON.stringify(JSON.parse(text ?? ''), null, 2)
    } catch {
      /* as it was written */
    }
    return ask({
      title: name || 'New access policy',
      label: 'Save',
      fields: [
        !name && { name: 'name', label: 'Name', required: true },
        {
          name: 'text',
          label: 'Policy',
          type: 'textarea',
          value: pretty,
          required: true,
          rest: true,
          hint: 'In the language of AWS IAM. A bucket is a folder at the root.',
        },
      ].filter(Boolean),
      command: v => `strake access-policy set ${sh(name || v.name || 'NAME')} FILE`,
      go: async v => {
        await post('admin/access-policies', { name: name || v.name, text: v.text })
        return true
      },
    })
  }
  return section(
    '',
    h('div.row.head', h('h2', 'Access policies'), h('button.primary', { onclick: act(() => edit()) }, 'New policy…')),
    table(
      ['Policy', 'Who has it', ''],
      list.map(p => [
        [p.name, p.builtin && h('small', ' always there')],
        [...p.users, ...p.groups.map(g => 'group ' + g)].join(', '),
        !p.builtin && [
          h('button', { onclick: act(() => edit(p.name)) }, 'Change…'),
          h(
            'button',
            {
              onclick: danger(
                `Delete ${p.name}`,
                '',
                `strake access-policy remove ${sh(p.name)}`,
                'admin/access-policies/delete',
                { name: p.name },
              ),
            },
            'Delete…',
          ),
        ],
      ]),
    ),
  )
}

async function tokens() {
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
    h('div.row.head', h('h2', 'Tokens'), h('button.primary', { onclick: act(make) }, 'New token…')),
    table(
      ['Token', 'May', 'Volumes', 'Made', ''],
      list.map(t => [
        t.name,
        t.role,
        (t.volumes || ['all']).join(', '),
        time(t.created),
        h(
          'button',
          {
            onclick: danger(
              `Delete the token ${t.name}`,
              'Programs that use it stop working. Its console sessions end.',
              `strake token remove ${sh(t.name)}`,
              'admin/tokens/delete',
              { name: t.name },
            ),
          },
          'Delete…',
        ),
      ]),
    ),
  )
}

/** @param {Place} at */
async function log(at) {
  const q = { user: at.query.get('user') || '', text: at.query.get('text') || '' }
  const body = h('div')
  /** @param {string} [before] */
  const look = async before => {
    const l = await get('admin/audit', { ...q, limit: 100, before })
    body.querySelector('button.more')?.remove()
    if (l.off) {
      body.append(h('p', 'The audit log is disabled: users.audit is off in the configuration.'))
      return
    }
    for (const u of l.unread || [])
      body.append(
        h(
          'p.bad',
          `The audit log of node ${u.node} cannot be read, so events that only it has are missing: ${u.error}`,
        ),
      )
    body.append(
      table(
        ['When', 'Who', 'Did', 'To', 'Answer'],
        l.events.map(e => [
          time(e.time),
          [e.user || 'nobody', h('br'), h('small', `${e.address || ''} ${e.door}`)],
          e.action,
          e.resource || '',
          h('span' + (e.status >= 400 ? '.bad' : ''), e.status),
        ]),
      ),
    )
    if (l.events.length === 100)
      body.append(h('button.more', { onclick: () => attempt(() => look(l.events.at(-1)?.time)) }, 'Older'))
  }
  /** @param {'user' | 'text'} name @param {string} label */
  const field = (name, label) =>
    h('input', {
      type: 'search',
      value: q[name],
      placeholder: label,
      'aria-label': label,
      onchange: e => {
        q[name] = e.target.value
        body.replaceChildren()
        attempt(() => look())
      },
    })
  await look()
  return section('', h('div.row.head', h('h2', 'Audit log'), field('user', 'Who'), field('text', 'What')), body)
}
