// People: who has a password and a private folder, and which folders they share. Keys, groups and policies are in users.js.
import { h, section, sh, bytes, part } from './dom.js'
import { get, post } from './api.js'
import { ask, attempt, toast } from './ask.js'
import { self } from './rights.js'
import { keepField, sayEnded } from './grants.js'
import { newPassword, typedTwice, setPassword } from './account.js'
import { folderLink, shareFolder, shareList } from './sharing.js'

const again = () => {
  window.dispatchEvent(new HashChangeEvent('hashchange'))
}
/** @param {Action} fn */
const act = fn => () =>
  attempt(async () => {
    if (await fn()) again()
  })

/** @param {HTMLElement} main @param {Place} at */
export default async function open(main, at) {
  const [
    { users },
    {
      volumes: [volume],
    },
  ] = await Promise.all([get('admin/users'), self()])
  const people = users.filter(u => u.home || u.has_password)
  const quotas = await Promise.all(
    people.map(u => (u.home ? get('admin/quota', { path: u.home }).catch(() => null) : null)),
  )
  /** @param {Api.User} u @param {Api.Quota | null} q */
  const row = (u, q) =>
    h(
      'li',
      h(
        'div',
        h('b', u.name),
        u.policies.includes('admin') && ', administrator',
        u.second_factor && ', second factor',
        u.disabled && h('span.warn', ', disabled'),
        u.home && h('small', folderLink(volume, u.home), !!q?.bytes && ', ' + part(q.used_bytes, q.bytes)),
        u.groups.length > 0 && h('small', 'In ' + u.groups.join(', ')),
      ),
      h('button', { onclick: act(() => password(u)) }, 'Password…'),
      q && h('button', { onclick: act(() => quota(u, q)) }, 'Quota…'),
      h('button', { onclick: act(() => remove(u)) }, 'Remove…'),
    )
  main.append(
    h('h1', 'People'),
    section(
      '',
      h('div.row.head', h('h2', 'Who signs in'), h('button.primary', { onclick: act(addPerson) }, 'Add a person…')),
      people.length
        ? h(
            'ul.people',
            people.map((u, n) => row(u, quotas[n])),
          )
        : h('p', 'Nobody was added yet. Each person gets a password and a private folder.'),
      h('p', 'Groups, and users for programs, are under ', h('a', { href: '#users' }, 'Users'), '.'),
    ),
    section(
      '',
      h(
        'div.row.head',
        h('h2', 'Shared folders'),
        h('button', { onclick: act(() => shareFolder({ volume, main: true })) }, 'Share a folder…'),
      ),
      await shareList(volume, act),
    ),
  )
  if (at.rest[0] === 'add') {
    history.replaceState(null, '', '#people')
    act(addPerson)()
  }
}

// addPerson asks for a person and adds them. It answers {name, home, admin}, or undefined.
export const addPerson = () => ask(personForm())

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
        document.querySelector('#ask-name, #setup-name')?.dispatchEvent(new Event('input', { bubbles: true })) // shows that field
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
    text: `Their password, devices, links and shares end at once. Their files stay${u.home ? ' in ' + u.home : ''}.`,
    fields: keepField(ended?.filter(g => g.user !== u.name)),
    command: v => 'strake user remove ' + sh(u.name) + (v.keep ? ' --keep' : ''),
    go: v => post('admin/users/delete', { name: u.name, keep: !!v.keep }).then(sayEnded),
  })
}
