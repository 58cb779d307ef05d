// Groups of users, and the access policies that users and groups can have.
import { h, section, heading, table, sh } from './dom.js'
import { get, post } from './api.js'
import { ask } from './ask.js'
import { chosen } from './form.js'
import { askDelete } from './grants.js'
import { button } from './page.js'

/** @param {HTMLElement} main */
export default async function open(main) {
  const known = await groupsAndPolicies()
  main.append(groups(known), policies(known))
}

/** @typedef {Awaited<ReturnType<typeof groupsAndPolicies>>} Known */

export async function groupsAndPolicies() {
  const [{ groups }, { policies }] = await Promise.all([get('admin/groups'), get('admin/access-policies')])
  return { groups, policies }
}

// checks is a field for choosing among groups or policies.
/** @param {string} name @param {string} label @param {{ name: string }[]} all @param {string[]} has @returns {Field} */
export function checks(name, label, all, has) {
  const choices = [...new Set([...all.map(x => x.name), ...has])]
  return { name, label, type: 'checks', choices, value: has.join(', '), when: () => choices.length }
}

// difference is what the value of such a field adds and removes, also as flags of a command.
/** @param {'policy' | 'group'} flag @param {string[]} had @param {string} value */
export function difference(flag, had, value) {
  const added = chosen(value).filter(x => !had.includes(x)),
    removed = had.filter(x => !chosen(value).includes(x))
  const flags = [...added.map(x => ` --${flag} ${sh(x)}`), ...removed.map(x => ` --no-${flag} ${sh(x)}`)].join('')
  return { added, removed, flags }
}

/** @param {Known} known */
function groups(known) {
  /** @param {Pick<Api.Group, 'name' | 'policies'>} g */
  const edit = (g = { name: '', policies: [] }) =>
    ask({
      title: g.name ? `Change ${g.name}` : 'New group',
      label: g.name ? 'Change it' : 'Make it',
      fields: [
        !g.name && { name: 'name', label: 'Name', required: true },
        checks('policies', 'Access policies of its members', known.policies, g.policies),
      ].filter(Boolean),
      command: v =>
        `strake group ${g.name ? 'set' : 'create'} ${sh(g.name || v.name || 'NAME')}` +
        difference('policy', g.policies, v.policies).flags,
      go: async v => {
        const { added, removed } = difference('policy', g.policies, v.policies)
        if (g.name) await post('admin/groups/set', { name: g.name, policies: added, no_policies: removed })
        else await post('admin/groups', { name: v.name, policies: added })
      },
    })
  return section(
    '',
    heading('Groups', button('New group…', edit)),
    table(
      ['Group', 'Members may', 'Members', ''],
      known.groups.map(g => [
        h('b', g.name),
        g.policies.join(', '),
        g.members.join(', '),
        [button('Change…', () => edit(g)), button('Delete…', () => askDelete('group', 'admin/groups/delete', g.name))],
      ]),
      'There is no group yet.',
    ),
  )
}

/** @param {Known} known */
function policies({ policies: list }) {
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
    heading('Access policies', button('New policy…', edit)),
    table(
      ['Policy', 'Who has it', ''],
      list.map(p => [
        [h('b', p.name), p.builtin && h('small', ' always there')],
        [...p.users, ...p.groups.map(g => 'group ' + g)].join(', '),
        !p.builtin && [
          button('Change…', () => edit(p.name)),
          button('Delete…', () => askDelete('access-policy', 'admin/access-policies/delete', p.name)),
        ],
      ]),
    ),
  )
}
