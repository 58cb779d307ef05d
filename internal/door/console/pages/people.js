// People: everybody who signs in, be it a person or a program, and what they may do.
import { h, section, heading, sh, bytes, part } from './dom.js'
import { get, post } from './api.js'
import { ask, toast } from './ask.js'
import { chosen } from './form.js'
import { act, button } from './page.js'
import { self } from './rights.js'
import { keepField, sayEnded } from './grants.js'
import { newPassword, typedTwice, setPassword } from './account.js'
import { keyLine, makeKey, showKey, tokenSection } from './credentials.js'
import { checks, difference, groupsAndPolicies } from './groups.js'
import { folderLink } from './sharing.js'

/** @param {Api.User} u */
const isPerson = u => !!(u.home || u.has_password)

/** @param {HTMLElement} main @param {Place} at @param {AbortSignal} signal */
export default async function open(main, at, signal) {
  const [{ users }, { access_keys: keys }, { devices }, { volumes }, tokens] = await Promise.all([
    get('admin/users'),
    get('admin/access-keys'),
    get('paired'),
    self(),
    tokenSection(),
  ])
  /** @param {Api.User} u */
  const row = async u => {
    const q = u.home ? await get('admin/quota', { path: u.home }).catch(() => null) : null
    const policies = u.policies.filter(p => p !== 'admin' && p !== 'private-folder'),
      own = devices.filter(d => d.user === u.name)
    return h(
      'li',
      h(
        'div',
        h('b', { title: `Acts as ${u.uid}:${u.gid} on files` }, u.name),
        u.policies.includes('admin') && h('span.tag', 'administrator'),
        !isPerson(u) && h('span.tag.dim', 'for programs'),
        u.second_factor && h('span.tag.dim', 'second factor'),
        u.disabled && h('span.warn', ' disabled'),
        u.home && h('small', folderLink(volumes[0], u.home), !!q?.bytes && ', ' + part(q.used_bytes, q.bytes)),
        policies.length > 0 && h('small', 'Access policies: ' + policies.join(', ')),
        u.groups.length > 0 && h('small', 'Groups: ' + u.groups.join(', ')),
        own.length > 0 && h('small', 'Devices: ', h('a', { href: '#devices' }, own.map(d => d.name).join(', '))),
        keys.filter(k => k.user === u.name && !own.some(d => d.id === k.id)).map(keyLine),
      ),
      isPerson(u) && button('Password…', () => password(u)),
      q && button('Quota…', () => quota(u, q)),
      button('Rights…', () => setRights(u)),
      button('New key…', () => makeKey(u)),
      button('Remove…', () => remove(u)),
    )
  }
  users.sort((a, b) => Number(isPerson(b)) - Number(isPerson(a)))
  main.append(
    section(
      '',
      heading('Who signs in', h('button.primary', { onclick: act(addUser) }, 'Add a person…')),
      h('ul.people', await Promise.all(users.map(row))),
      !users.some(isPerson) && h('p', 'Nobody was added yet. Each person gets a password and a private folder.'),
    ),
    tokens,
  )
  if (at.rest[0] === 'add' && !signal.aborted) {
    history.replaceState(null, '', '#people')
    act(addUser)()
  }
}

/** @param {Pick<Api.User, 'policies' | 'groups'>} u */
async function rightsFields(u) {
  const { groups, policies } = await groupsAndPolicies()
  return [
    {
      ...checks('policies', 'Access policies', policies, u.policies),
      hint: 'readonly and readwrite reach all files, including private folders.',
    },
    checks('groups', 'Groups', groups, u.groups),
  ]
}

// addUser is personForm with the choice of a program instead.
async function addUser() {
  const { fields: [name, ...personal] = [], ...person } = personForm()
  /** @param {string} kind @param {Field[]} fields @returns {Field[]} */
  const only = (kind, fields) => fields.map(f => ({ ...f, when: v => v.kind === kind && (!f.when || f.when(v)) }))
  return ask({
    title: 'Add a person or a program',
    label: person.label,
    fields: [
      name,
      {
        name: 'kind',
        label: 'This is',
        choices: [
          ['person', 'a person'],
          ['program', 'a program'],
        ],
        hint: v => (v.kind === 'person' ? person.text : 'It gets an access key for S3 and WebDAV, and no folder.'),
      },
      ...only('person', personal),
      ...only('program', await rightsFields({ policies: ['readwrite'], groups: [] })),
    ],
    command: v =>
      (v.kind === 'person' && person.command?.(v)) ||
      `strake user create ${sh(v.name || 'NAME')}` +
        difference('policy', [], v.policies).flags +
        difference('group', [], v.groups).flags,
    go: async (v, say) => {
      if (v.kind === 'person') return person.go(v, say)
      const made = await post('admin/users', { name: v.name, policies: chosen(v.policies), groups: chosen(v.groups) })
      if (made.access_key) showKey(made.access_key)
    },
  })
}

/** @param {Api.User} u */
async function setRights(u) {
  /** @param {Values} v */
  const changes = v => [difference('policy', u.policies, v.policies), difference('group', u.groups, v.groups)]
  return ask({
    title: `Rights of ${u.name}`,
    label: 'Change them',
    fields: [
      { name: 'disabled', label: 'May not sign in', type: 'checkbox', value: u.disabled },
      ...(await rightsFields(u)),
    ],
    command: v =>
      `strake user set ${sh(u.name)}` +
      changes(v)
        .map(c => c.flags)
        .join('') +
      (v.disabled === !!u.disabled ? '' : v.disabled ? ' --disable' : ' --enable'),
    go: v => {
      const [p, g] = changes(v)
      return post('admin/users/set', {
        name: u.name,
        policies: p.added,
        no_policies: p.removed,
        groups: g.added,
        leave_groups: g.removed,
        disabled: v.disabled,
      }).then(sayEnded)
    },
  })
}

// personForm is what form and ask take to add a person.
/** @returns {Question<Api.Person>} */
export function personForm() {
  let taken = false // the server said that the folder has files
  return {
    title: 'Add a person',
    label: 'Add',
    text: 'They sign in here and in WebDAV, and get a private folder.',
    fields: [
      { name: 'name', label: 'Name', required: true },
      ...newPassword('Password'),
      { name: 'quota_bytes', label: 'Their folder holds at most', placeholder: 'No limit', hint: 'Such as 50GB.' },
      { name: 'admin', label: 'Administrator: may change the server and read all files', type: 'checkbox' },
      {
        name: 'keep_folder',
        label: 'Give them the folder that is there, with its files',
        type: 'checkbox',
        when: () => taken,
      },
    ],
    command: v =>
      `strake user create --person ${sh(v.name || 'NAME')}${v.quota_bytes ? ' --quota ' + sh(v.quota_bytes) : ''}${v.admin ? ' --admin' : ''}${v.keep_folder ? ' --keep-folder' : ''}`,
    go: async v => {
      const person = await post('admin/people', {
        name: v.name,
        password: typedTwice(v),
        quota_bytes: v.quota_bytes || 0,
        admin: v.admin,
        keep_folder: v.keep_folder,
      }).catch(e => {
        taken ||= e.field === 'keep_folder'
        throw e
      })
      toast(`${person.name} can sign in now.`)
      return person
    },
  }
}

/** @param {Api.User} u */
function password(u) {
  return ask({
    title: `New password for ${u.name}`,
    label: 'Set it',
    text: 'Their browsers must sign in again. Their devices and app passwords keep working.',
    fields: newPassword('Password'),
    command: () => 'strake user passwd ' + sh(u.name),
    go: v => setPassword(u.name, typedTwice(v)),
  })
}

/** @param {Api.User} u @param {Api.Quota} q */
function quota(u, q) {
  return ask({
    title: `Quota of ${u.name}`,
    label: 'Set it',
    fields: [
      {
        name: 'bytes',
        label: 'Their folder holds at most',
        value: q.bytes ? bytes(q.bytes) : '',
        placeholder: 'No limit',
        hint: 'Such as 50GB.',
        rest: true,
      },
    ],
    command: v => `strake quota set ${sh(u.home ?? '')} --bytes ${sh(v.bytes || 0)} --inodes ${q.inodes || 0}`,
    go: v => post('admin/quota', { path: u.home, bytes: v.bytes || 0, inodes: q.inodes || 0 }),
  })
}

/** @param {Api.User} u */
async function remove(u) {
  const { ended } = await get('admin/made-with', { user: u.name })
  return ask({
    title: `Remove ${u.name}`,
    label: 'Remove',
    danger: true,
    text: `Their password, keys, devices, links and shares end at once. Their files stay${u.home ? ' in ' + u.home : ''}.`,
    fields: keepField(ended?.filter(g => g.user !== u.name)),
    command: v => 'strake user remove ' + sh(u.name) + (v.keep ? ' --keep' : ''),
    go: v => post('admin/users/delete', { name: u.name, keep: !!v.keep }).then(sayEnded),
  })
}
